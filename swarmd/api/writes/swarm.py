"""Decides the writes of the swarm's settings, join secrets, unlock key and root certificate.

Source: swarmkit manager/controlapi/cluster.go.
"""

from collections.abc import Sequence

import msgspec

from swarmd.api.access.listener_settings import operators_certificate, wanted
from swarmd.api.cluster import Decide
from swarmd.api.writes.route_options import check_route_options
from swarmd.api.writes.traefik import with_services
from swarmd.ca.locks import next_lock
from swarmd.ca.rotate import Wish, with_wish
from swarmd.errors import (
    BadRequestError,
    InvalidArgumentError,
    UnavailableError,
)
from swarmd.lib.redact import redacted
from swarmd.model.cluster import HOUR, Cluster, ClusterSpec, JoinSecrets
from swarmd.model.settings import BACKUP_SECRET, BACKUP_TO, check_swarm_settings
from swarmd.ports import Crypto, Timestamp
from swarmd.routes.certificates import wish_in
from swarmd.store.entry import Change, PutCluster
from swarmd.store.sequencer import check_version
from swarmd.store.view import View
from swarmd.volumes.repository import credentials_in
from swarmd.wire.swarm import SpecChange


def check_spec(spec: ClusterSpec) -> None:
    """Raise for the first problem of the settings of a new or changed swarm."""
    if spec.name != "default":
        raise BadRequestError('swarm spec must be named "default"')
    if spec.ca_config.node_cert_expiry < HOUR:
        raise InvalidArgumentError("minimum certificate expiry time is: 1h0m0s")
    if spec.dispatcher.heartbeat_period < 0:
        raise InvalidArgumentError("heartbeat time period cannot be a negative duration")
    check_swarm_settings(spec.labels)
    raft = spec.raft
    counts = (
        raft.snapshot_interval,
        raft.keep_old_snapshots,
        raft.log_entries_for_slow_followers,
        raft.election_tick,
        raft.heartbeat_tick,
    )
    # These fields are unsigned in Go, so Docker's decoder refuses negative values.
    if min(counts) < 0:
        raise BadRequestError("the settings of raft cannot be negative")


class Renewal(msgspec.Struct, frozen=True, kw_only=True):
    """New random join secrets and unlock key.  An empty value keeps the old one."""

    worker: str = ""
    manager: str = ""
    #: The key to use if the request turns autolock on or rotates the key.
    unlock_key: bytes
    rotates_unlock_key: bool = False

    def __repr__(self) -> str:
        return redacted(self, "worker", "manager", "unlock_key")


def wish_of(change: SpecChange, cluster: Cluster) -> Wish:
    """Return the change of the root certificate that an update of the settings requests."""
    count = change.over(cluster.spec).ca_config.force_rotate
    return Wish(
        certificate=change.signing_certificate,
        key=change.signing_key,
        is_forced=count != cluster.spec.ca_config.force_rotate,
    )


def update(
    version: int, change: SpecChange, renewal: Renewal, wish: Wish, crypto: Crypto
) -> Decide:
    """Return the write that updates the settings, and rotates secrets and the root if requested."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        cluster = view.cluster
        if cluster is None:
            raise UnavailableError("this manager has not caught up yet")
        check_version(view, cluster.meta.spec_version, version)
        spec = change.over(cluster.spec)
        check_spec(spec)
        check_route_options(spec.labels)
        if spec.labels.get(BACKUP_TO):
            credentials_in(view, crypto, spec.labels.get(BACKUP_SECRET, ""))
        wish_in(view, crypto, spec.labels)  # raises if the ACME settings are invalid
        secrets = JoinSecrets(
            worker=renewal.worker or cluster.join_secrets.worker,
            manager=renewal.manager or cluster.join_secrets.manager,
        )
        lock = next_lock(
            cluster.lock,
            is_wanted=spec.encryption_config.auto_lock_managers,
            is_rotated=renewal.rotates_unlock_key,
            new_key=renewal.unlock_key,
        )
        changed = msgspec.structs.replace(cluster, spec=spec, join_secrets=secrets, lock=lock)
        changed = with_wish(changed, wish, crypto, now)
        _check_api(view, changed, crypto)
        return with_services(view, PutCluster(record=changed), now)

    return decide


def _check_api(view: View, changed: Cluster, crypto: Crypto) -> None:
    """Raise SwarmError if the new settings ask for a remote API that cannot be served."""
    if (api := wanted(view, changed)) is None:
        return
    if api.secret:
        operators_certificate(crypto, api.secret)
    _, port = api.address
    if any(
        node.member and node.member.address.endswith(f":{port}") for node in view.nodes().values()
    ):
        raise InvalidArgumentError(f"nodes use port {port}: give the API another one, such as 2376")
