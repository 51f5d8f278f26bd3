"""Stores new access keys for the repository that holds the swarm's backups.

The keys are kept in a secret, which a label of the swarm names. This module does no I/O.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmd.api.cluster import Decide
from swarmd.api.writes import payload as payload_writes
from swarmd.api.writes.transaction import Transaction
from swarmd.errors import ConflictError, InvalidArgumentError
from swarmd.model.ids import SecretID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.payload import PayloadSpec, Secret, seal
from swarmd.model.settings import BACKUP_SECRET
from swarmd.model.storage.credentials import NewKeys, format_credentials, replace_keys
from swarmd.ports import Crypto, Timestamp
from swarmd.store.entry import Change, Kind, PutCluster
from swarmd.store.find import find_newest
from swarmd.store.view import View
from swarmd.volumes.repository import find_credentials, find_secret_name, location_of


def merge_keys(view: View, crypto: Crypto, new: NewKeys) -> dict[str, str]:
    """Return the repository's credentials with the new keys in them.  Raises SwarmError."""
    credentials = find_credentials(view, crypto)
    if new.location != location_of(view):
        raise ConflictError(f"the swarm now keeps its backups at {location_of(view)}: try again")
    return replace_keys(credentials, new.keys)


def store_keys(new: NewKeys, crypto: Crypto, secret_id: SecretID, sealing_key: bytes) -> Decide:
    """Return the write that stores the new keys of the swarm's repository.

    The keys are put in a new secret, because a service or a stack may use the former secret.
    """

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        credentials = merge_keys(view, crypto, new)
        cluster = view.cluster
        if cluster is None or credentials == find_credentials(view, crypto):
            return ()
        text = format_credentials(new.location, credentials)
        secret = Secret(
            id=secret_id,
            spec=PayloadSpec(name=f"swarmd-backups-{secret_id[:12]}", labels={}),
            sealed=seal(crypto, sealing_key, text.encode()),
            key=sealing_key,
        )
        spec = replace(
            cluster.spec, labels={**cluster.spec.labels, BACKUP_SECRET: secret.spec.name}
        )
        write = Transaction(view, now)
        write.add(payload_writes.create(Kind.SECRET, secret)(view, now))
        write.add([PutCluster(record=replace(cluster, spec=spec))])
        write.add(_remove_if_unused(write.view, find_secret_name(view), now))
        return write.changes

    return decide


def _remove_if_unused(view: View, name: str, now: Timestamp) -> Sequence[Change]:
    secret = find_newest(view, Kind.SECRET, name)
    if secret is None or NAMESPACE_LABEL in secret.spec.labels:
        return ()
    if any(map(view.users, view.revisions(secret))):  # a spec kept for a rollback counts too
        return ()
    try:
        return payload_writes.remove(Kind.SECRET, secret.id)(view, now)
    except InvalidArgumentError:  # another setting names the secret, or it is generated
        return ()
