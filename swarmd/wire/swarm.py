"""The swarm itself in Docker's JSON: its settings, `init` and `join`, the `Swarm` of `/info`.

Source: moby api/types/swarm/swarm.go, daemon/cluster/convert/swarm.go.
"""

from collections.abc import Mapping
from typing import Any

import msgspec

from swarmd.errors import BadRequestError
from swarmd.lib.redact import redacted
from swarmd.model.assignment import ManagerAddress
from swarmd.model.base import Record
from swarmd.model.cluster import CFSSL, Cluster, ClusterSpec, EncryptionConfig, Lock
from swarmd.model.node import Availability, TLSInfo
from swarmd.ports import CertificateFacts
from swarmd.wire.codec import at_path, canonical, convert, parse, to_docker
from swarmd.wire.errors import NO_LEADER_WARNING
from swarmd.wire.times import rfc3339

_TWO_MANAGERS = (
    "WARNING: Running Swarm in a two-manager configuration. This configuration provides no fault "
    "tolerance, and poses a high risk to lose control over the cluster. Refer to "
    "https://docs.docker.com/engine/swarm/admin_guide/ to configure the Swarm for fault-tolerance."
)


#: These fields are pointers in Docker's spec, so zero is a real value for them.
_MAY_BE_ZERO = ("TaskHistoryRetentionLimit", "KeepOldSnapshots")


class Predecessor(Record, frozen=True, kw_only=True):
    """The Docker swarm that a new swarm replaces.  Its objects follow (`wire.arrival`)."""

    id: str
    #: The id that the founding host has in that swarm.
    node_id: str
    #: The new swarm keeps this key.  It is empty without autolock.
    unlock_key: str = ""

    def __repr__(self) -> str:
        return redacted(self, "unlock_key")


class InitRequest(Record, frozen=True, kw_only=True):
    """`POST /swarm/init`; addresses and interfaces as the user gave them, or empty."""

    listen_addr: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""
    #: 0 = the default
    data_path_port: int = 0
    force_new_cluster: bool = False
    auto_lock_managers: bool = False
    availability: Availability = Availability.ACTIVE
    default_addr_pool: tuple[str, ...] = ()
    #: 0 = the default
    subnet_size: int = 0
    #: The default settings, overridden by the body's `Spec`.
    spec: ClusterSpec
    #: The user's own root certificate for a new swarm, as PEM.  If it is empty, one is generated.
    root_certificate: str = ""
    root_key: str = ""
    #: not in Docker's API
    predecessor: Predecessor | None = None

    def __repr__(self) -> str:
        return redacted(self, "root_key")


class JoinRequest(Record, frozen=True, kw_only=True):
    """`POST /swarm/join`."""

    listen_addr: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""
    remote_addrs: tuple[str, ...] = ()
    join_token: str = ""
    availability: Availability = Availability.ACTIVE

    def __repr__(self) -> str:
        return redacted(self, "join_token")


class UnlockRequest(Record, frozen=True, kw_only=True):
    """`POST /swarm/unlock`."""

    unlock_key: str = ""

    def __repr__(self) -> str:
        return redacted(self, "unlock_key")


class SpecChange(msgspec.Struct, frozen=True):
    """The settings in a body of `POST /swarm/update`, which are merged into the present ones."""

    values: Mapping[str, Any]
    #: The user's own root certificate, as PEM.  It is never shown again.
    signing_certificate: str = ""
    signing_key: str = ""

    def __repr__(self) -> str:
        return redacted(self, "signing_key")

    def over(self, spec: ClusterSpec) -> ClusterSpec:
        """Apply the change to `spec`.

        As in Docker, most zero values are ignored, but autolock's is not.
        """
        return convert(_merge(to_docker(spec), self.values), ClusterSpec)


def decode_init(body: bytes) -> tuple[InitRequest, SpecChange]:
    """Decode the body of `POST /swarm/init`: the request, and the settings that it names.

    Raises msgspec.DecodeError, BadRequestError.
    """
    value = parse(body)
    change = SpecChange({})
    if isinstance(value, dict):
        change = _decode_change(_value_at(value, "Spec"))
        value = {key: part for key, part in value.items() if key.lower() != "spec"}
        value["Spec"] = to_docker(change.over(ClusterSpec(name="default", labels={})))
    request = convert(value, InitRequest)
    if request.auto_lock_managers:
        locked = {**change.values, "EncryptionConfig": {"AutoLockManagers": True}}
        change = msgspec.structs.replace(change, values=locked)
    request = msgspec.structs.replace(
        request,
        spec=change.over(request.spec),
        root_certificate=change.signing_certificate,
        root_key=change.signing_key,
    )
    return request, change


def update_after_recovery(change: SpecChange, present: ClusterSpec) -> bytes:
    """Return the body of the update that gives a recovered swarm the settings of `init`.

    The body is empty if nothing changes.  The update removes no lock, label or external CA, because
    clients send `false` and `{}` for "not given".
    """
    updated = change.over(present)
    is_locked = any(spec.encryption_config.auto_lock_managers for spec in (present, updated))
    external_cas = updated.ca_config.external_cas or present.ca_config.external_cas
    updated = msgspec.structs.replace(
        updated,
        labels={**present.labels, **updated.labels},
        encryption_config=EncryptionConfig(auto_lock_managers=is_locked),
        ca_config=msgspec.structs.replace(updated.ca_config, external_cas=external_cas),
    )
    if updated == present and not (change.signing_certificate or change.signing_key):
        return b""
    body = to_docker(updated)
    root = {"SigningCACert": change.signing_certificate, "SigningCAKey": change.signing_key}
    return msgspec.json.encode({**body, "CAConfig": {**body["CAConfig"], **root}})


def decode_update(body: bytes) -> SpecChange:
    """Decode the body of `POST /swarm/update`.

    Raises msgspec.DecodeError, BadRequestError.
    """
    return _decode_change(parse(body))


def _decode_change(value: Any) -> SpecChange:
    """Return what a spec sets.

    The change is applied once to the defaults, so that it fails now if it is invalid.
    """
    for holder, key in at_path(value, "CAConfig.ExternalCAs[].Protocol"):
        if str(holder[key]).lower() != CFSSL:
            raise BadRequestError(f'invalid protocol: "{holder[key]}"')
        holder[key] = CFSSL
    signing_certificate = _text_at(value, "CAConfig.SigningCACert")
    signing_key = _text_at(value, "CAConfig.SigningCAKey")
    settings = {} if value is None else canonical(value, ClusterSpec)
    if isinstance(settings, dict):
        # Drop what `canonical` has filled in, because a field that was left out keeps its present
        # value.
        given_keys = {key.lower() for key, part in (value or {}).items() if part is not None}
        settings = {key: part for key, part in settings.items() if key.lower() in given_keys}
    change = SpecChange(settings, signing_certificate, signing_key)
    change.over(ClusterSpec(name="default", labels={}))
    return change


def _value_at(value: Any, path: str) -> Any:
    """Return the value at `path`, or None.  If its key has several spellings, the last one wins."""
    return next((holder[key] for holder, key in reversed(at_path(value, path))), None)


def _text_at(value: Any, path: str) -> str:
    """Return the string at `path`, which is not part of the settings.  Raises BadRequestError."""
    text = _value_at(value, path) or ""
    if not isinstance(text, str):
        raise BadRequestError(f"{path} must be a string")
    return text


def _merge(base: Any, change: Any) -> Any:
    """Merge the JSON of a change into the JSON of the settings, as Docker does.

    Labels and external CAs are replaced as a whole.  A zero or empty value means "not given",
    except for booleans and the fields in `_MAY_BE_ZERO`.
    """
    if not isinstance(base, dict) or not isinstance(change, dict):
        return change
    merged = dict(base)
    for key, part in change.items():
        if key in ("Labels", "ExternalCAs"):
            merged[key] = part
        elif part or isinstance(part, bool) or (key in _MAY_BE_ZERO and part is not None):
            merged[key] = _merge(base.get(key), part)
    return merged


# ---- writing


def cluster_info(cluster: Cluster, root: CertificateFacts) -> dict[str, Any]:
    """Return Docker's `ClusterInfo`, which `/swarm` and `/info` have in common."""
    info = TLSInfo.of(cluster.root_certificate, root)
    return {
        "ID": cluster.id,
        "Version": {"Index": cluster.meta.version},
        "CreatedAt": rfc3339(cluster.meta.created_at),
        "UpdatedAt": rfc3339(cluster.meta.updated_at),
        "Spec": to_docker(cluster.spec),
        "TLSInfo": {
            "TrustRoot": info.trust_root,
            "CertIssuerSubject": info.cert_issuer_subject,
            "CertIssuerPublicKey": info.cert_issuer_public_key,
        },
        "RootRotationInProgress": cluster.rotation is not None,
        "DataPathPort": cluster.data_path_port,
        "DefaultAddrPool": list(cluster.default_addr_pool),
        "SubnetSize": cluster.subnet_size,
    }


class Standing(msgspec.Struct, frozen=True, kw_only=True):
    """A node's membership state for `/info`, as held in its memory."""

    #: inactive | pending | active | error | locked
    state: str = "inactive"
    #: The node is active as a manager, and can answer for the cluster.
    is_manager: bool = False
    #: The node has a Raft log.  After a restart without a majority, `is_manager` may still be
    #: false.
    has_log: bool = False
    #: The node has a Raft log, and has not heard from a leader within an election timeout.
    is_leaderless: bool = False
    #: the unlock key that encrypts the node's keys on disk; never part of `/info`
    lock: Lock = Lock()
    error: str = ""
    node_id: str = ""
    node_address: str = ""
    managers: tuple[ManagerAddress, ...] = ()
    #: what a user of this node should know, each as the CLI prints it
    warnings: tuple[str, ...] = ()
    #: a sentence for each of the daemon's loops that keeps crashing
    crashing: tuple[str, ...] = ()


def info_section(
    standing: Standing, cluster: Mapping[str, Any] | None, counts: tuple[int, int]
) -> dict[str, Any]:
    """Return the `Swarm` section of `/info`.

    Only a manager has `cluster`, which is its ClusterInfo, and the `counts` of nodes and managers.
    """
    managers = sorted(standing.managers, key=lambda manager: manager.node_id)
    remote_managers = [{"NodeID": manager.node_id, "Addr": manager.address} for manager in managers]
    section: dict[str, Any] = {
        "NodeID": standing.node_id,
        "NodeAddr": standing.node_address,
        "LocalNodeState": standing.state,
        "ControlAvailable": standing.is_manager,
        "Error": standing.error,
        "RemoteManagers": remote_managers or None,
    }
    warnings = [*(f"WARNING: {text}" for text in standing.crashing), *standing.warnings]
    if standing.is_leaderless and not standing.error:
        warnings.append(NO_LEADER_WARNING)
    if standing.is_manager and cluster is not None:
        nodes, manager_count = counts
        if manager_count == 2:
            warnings.append(_TWO_MANAGERS)
        section |= {"Nodes": nodes, "Managers": manager_count, "Cluster": cluster}
    if warnings:
        section["Warnings"] = warnings
    return section
