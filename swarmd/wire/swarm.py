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


#: Pointers in Docker's spec: their zero is a value.
_MAY_BE_ZERO = ("TaskHistoryRetentionLimit", "KeepOldSnapshots")


class Predecessor(Record, frozen=True, kw_only=True):
    """The Docker swarm that a new swarm replaces.  Its objects follow (`wire.arrival`)."""

    id: str
    #: the founding host's id in it
    node_id: str
    #: the new swarm keeps it; empty without autolock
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
    #: what the body says of `Spec` laid over the defaults
    spec: ClusterSpec
    #: a root of the user's own for a new swarm, PEM; empty = generate one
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
    """A body of `POST /swarm/update`: what it sets, to be laid over the present settings."""

    values: Mapping[str, Any]
    #: a root of the user's own, PEM; never shown again
    signing_certificate: str = ""
    signing_key: str = ""

    def __repr__(self) -> str:
        return redacted(self, "signing_key")

    def over(self, spec: ClusterSpec) -> ClusterSpec:
        """Apply the change to `spec` as Docker does: most zero values are ignored, autolock never."""
        return convert(_laid_over(to_docker(spec), self.values), ClusterSpec)


def decode_init(body: bytes) -> tuple[InitRequest, SpecChange]:
    """Decode the body of `POST /swarm/init`: the request, and the settings that it names.

    Raises msgspec.DecodeError, BadRequestError.
    """
    value = parse(body)
    change = SpecChange({})
    if isinstance(value, dict):
        change = _change(_value_at(value, "Spec"))
        value = {key: part for key, part in value.items() if key.lower() != "spec"}
        value["Spec"] = to_docker(change.over(ClusterSpec(name="default", labels={})))
    asked = convert(value, InitRequest)
    if asked.auto_lock_managers:
        locked = {**change.values, "EncryptionConfig": {"AutoLockManagers": True}}
        change = msgspec.structs.replace(change, values=locked)
    asked = msgspec.structs.replace(
        asked,
        spec=change.over(asked.spec),
        root_certificate=change.signing_certificate,
        root_key=change.signing_key,
    )
    return asked, change


def update_after_recovery(change: SpecChange, present: ClusterSpec) -> bytes:
    """The body of the update that gives a recovered swarm the settings of `init`; empty for none.

    It takes no lock, label or external CA away: clients send `false` and `{}` for "not given".
    """
    wanted = change.over(present)
    is_locked = any(spec.encryption_config.auto_lock_managers for spec in (present, wanted))
    external_cas = wanted.ca_config.external_cas or present.ca_config.external_cas
    wanted = msgspec.structs.replace(
        wanted,
        labels={**present.labels, **wanted.labels},
        encryption_config=EncryptionConfig(auto_lock_managers=is_locked),
        ca_config=msgspec.structs.replace(wanted.ca_config, external_cas=external_cas),
    )
    if wanted == present and not (change.signing_certificate or change.signing_key):
        return b""
    body = to_docker(wanted)
    root = {"SigningCACert": change.signing_certificate, "SigningCAKey": change.signing_key}
    return msgspec.json.encode({**body, "CAConfig": {**body["CAConfig"], **root}})


def decode_update(body: bytes) -> SpecChange:
    """Decode the body of `POST /swarm/update`.

    Raises msgspec.DecodeError, BadRequestError.
    """
    return _change(parse(body))


def _change(value: Any) -> SpecChange:
    """What a spec sets; decoded once against defaults, so that what is wrong is said now."""
    for holder, key in at_path(value, "CAConfig.ExternalCAs[].Protocol"):
        if str(holder[key]).lower() != CFSSL:
            raise BadRequestError(f'invalid protocol: "{holder[key]}"')
        holder[key] = CFSSL
    signing = [_text_at(value, f"CAConfig.{name}") for name in ("SigningCACert", "SigningCAKey")]
    known = {} if value is None else canonical(value, ClusterSpec)
    if isinstance(known, dict):
        # Not what `canonical` filled in: these keep their present value if they were left out.
        given = {key.lower() for key, part in (value or {}).items() if part is not None}
        known = {key: part for key, part in known.items() if key.lower() in given}
    change = SpecChange(known, *signing)
    change.over(ClusterSpec(name="default", labels={}))
    return change


def _value_at(value: Any, path: str) -> Any:
    """The value at `path`, or None.  Of several spellings the last wins."""
    return next((holder[key] for holder, key in reversed(at_path(value, path))), None)


def _text_at(value: Any, path: str) -> str:
    """A member that is no part of the settings.  Raises BadRequestError."""
    found = _value_at(value, path) or ""
    if not isinstance(found, str):
        raise BadRequestError(f"{path} must be a string")
    return found


def _laid_over(base: Any, top: Any) -> Any:
    if not isinstance(base, dict) or not isinstance(top, dict):
        return top
    out = dict(base)
    for key, part in top.items():
        if key in ("Labels", "ExternalCAs"):
            out[key] = part
        elif part or isinstance(part, bool) or (key in _MAY_BE_ZERO and part is not None):
            out[key] = _laid_over(base.get(key), part)
    return out


# ---- writing


def cluster_info(cluster: Cluster, root: CertificateFacts) -> dict[str, Any]:
    """`ClusterInfo`: what `/swarm` and `/info` have in common."""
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
    #: it is active as a manager, and can answer for the cluster
    is_manager: bool = False
    #: it has a Raft log; after a restart without a majority, `is_manager` may still be false
    has_log: bool = False
    #: it has a Raft log, and has not heard from a leader within an election timeout
    is_leaderless: bool = False
    #: what its keys on disk are encrypted with; never part of `/info`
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
    """`Swarm` of `/info`; `cluster` (ClusterInfo) and counts of (nodes, managers) are a manager's."""
    managers = sorted(standing.managers, key=lambda m: m.node_id)
    section: dict[str, Any] = {
        "NodeID": standing.node_id,
        "NodeAddr": standing.node_address,
        "LocalNodeState": standing.state,
        "ControlAvailable": standing.is_manager,
        "Error": standing.error,
        "RemoteManagers": [{"NodeID": m.node_id, "Addr": m.address} for m in managers] or None,
    }
    said = [*(f"WARNING: {text}" for text in standing.crashing), *standing.warnings]
    if standing.is_leaderless and not standing.error:
        said.append(NO_LEADER_WARNING)
    if standing.is_manager and cluster is not None:
        nodes, manager_count = counts
        said += [_TWO_MANAGERS] if manager_count == 2 else []
        section |= {"Nodes": nodes, "Managers": manager_count, "Cluster": cluster}
    return section | ({"Warnings": said} if said else {})
