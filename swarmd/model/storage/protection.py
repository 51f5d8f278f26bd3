"""The labels of a protected stack, and the messages of `swarmd protect`.

Each service names in `PROTECTED` the settings that its data is to have.  A deployment or a rollback
passes that on, so the files need not know of it.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, TypeAlias

import msgspec
from msgspec.structs import replace

from swarmd.lib.golang import duration_text
from swarmd.model.settings import BACKUP, MOVE_AFTER, is_sticky, mirror_interval
from swarmd.model.storage.volumes import (
    FAILOVER_MAX_LOSS,
    MIRROR,
    PROTECTED,
    SHARED_HOME,
    Spec,
    volumes,
)

if TYPE_CHECKING:  # `swarmd up` starts sooner without it
    from swarmd.model.spec import ServiceSpec

_Labels: TypeAlias = Mapping[str, str]
#: The labels of a protected stack's services, by their names.  Empty for any other stack.
Protection: TypeAlias = Mapping[str, _Labels]

#: The value of `PROTECTED` for a service that the protection of its stack leaves out.
NO_POLICY = "none"
#: Names the settings of a service that come from the protection, and not from its file.
_ADDED = "io.swarmd.protected.added"
_DEFAULTS = {BACKUP: "@daily", MIRROR: "10s", FAILOVER_MAX_LOSS: "5m"}
#: A fail-over accepts a copy that is so many of a slow mirror's intervals old.
_LOST_INTERVALS = 3
_SLOW_INTERVAL_NS = 100 * 10**9


def format_policy(settings: Collection[str]) -> str:
    """The value of `PROTECTED` that asks for these settings."""
    return ",".join(sorted(settings)) or NO_POLICY


def is_protected(labels: _Labels) -> bool:
    """Whether the protection of a service's stack asks for any copy of its data."""
    return bool(_read_settings(labels, PROTECTED))


def _read_settings(labels: _Labels, key: str) -> set[str]:
    return set(labels.get(key, "").split(",")) & _DEFAULTS.keys()


def strip_protection(labels: _Labels) -> dict[str, str]:
    """The labels without those that the protection has added."""
    added = {PROTECTED, _ADDED, *_read_settings(labels, _ADDED)}
    return {key: text for key, text in labels.items() if key not in added}


def has_own_settings(labels: _Labels) -> bool:
    """Whether a service says itself how its data is copied.  Only the owner of a home can."""
    return any(key.startswith((*_DEFAULTS, MOVE_AFTER)) for key in strip_protection(labels))


def add_protection(specs: Mapping[str, Spec], protection: Protection) -> dict[str, dict[str, str]]:
    """Return the labels of these specs with the protection.  Their own settings win."""
    result = {name: strip_protection(spec.get("Labels", {})) for name, spec in specs.items()}
    if not protection:
        return result
    whole = set[str]().union(*(_read_settings(old, PROTECTED) for old in protection.values()))
    homes: dict[str, list[str]] = {}
    for name, spec in specs.items():
        if "Replicated" in spec["Mode"]:
            homes.setdefault(result[name].get(SHARED_HOME) or name, []).append(name)
    for owner, members in homes.items():
        before = [protection[name] for name in (owner, *members) if name in protection]
        policy = _read_settings(before[0], PROTECTED) if before else whole
        for name in members:
            result[name][PROTECTED] = format_policy(policy)
        # A partial deployment may lack the members that have the volumes.
        was_owner = _ADDED in protection.get(owner, {})
        has_data = was_owner or any(_has_data(specs[name]) for name in members)
        if owner in members and has_data and is_sticky(result[owner]):
            owners = [protection.get(old.get(SHARED_HOME, ""), old) for old in before]
            result[owner] |= _choose_settings(result[owner], policy, owners[0] if owners else {})
    return result


def protect_specs(
    specs: Mapping[str, "ServiceSpec"], protection: Protection
) -> dict[str, "ServiceSpec"]:
    """Return a stack's specs with this protection, and joined to its homes where they can be."""
    homes: dict[str, list[str]] = {}
    for name, spec in specs.items():
        if owner := spec.labels.get(SHARED_HOME):
            homes.setdefault(owner, []).append(name)
    plain = {name: msgspec.to_builtins(spec) for name, spec in specs.items()}
    for owner, members in homes.items():
        joined = protection.get(owner, {}).get(SHARED_HOME)
        if joined in homes and not has_own_settings(specs[owner].labels if owner in specs else {}):
            for name in members:
                plain[name]["Labels"][SHARED_HOME] = joined
    labels = add_protection(plain, protection)
    return {name: replace(spec, labels=labels[name]) for name, spec in specs.items()}


def _has_data(spec: Spec) -> bool:
    return any(item.keeps_data and item.is_local and not item.device for item in volumes(spec))


def _choose_settings(own: _Labels, policy: set[str], before: _Labels) -> dict[str, str]:
    """The settings that the owner of a home lacks.  Those that the home had keep their values."""
    if SHARED_HOME not in own:
        policy = policy & {BACKUP}  # a replica that returns from the past would upset the others
    defaults = dict(_DEFAULTS)
    if (interval := mirror_interval({**before, **own}) or 0) > _SLOW_INTERVAL_NS:
        defaults[FAILOVER_MAX_LOSS] = duration_text(_LOST_INTERVALS * interval)
    added = {key: before.get(key) or defaults[key] for key in sorted(policy) if key not in own}
    if MIRROR in own and not own[MIRROR]:
        added.pop(FAILOVER_MAX_LOSS, None)
    return {**added, _ADDED: ",".join(added)} if added else {}


class _Message(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    pass


class Options(_Message, frozen=True, kw_only=True):
    """What the user asks for."""

    #: for the swarm's first repository: where, and the text of its secret
    location: str = ""
    credentials: str = ""
    #: of each new pool's file; None lets the plan choose, and with 0 it makes none
    pool_bytes: int | None = None
    #: by node: the empty device that is to become its pool
    devices: Mapping[str, str] = {}
    #: the client carries out `Plan.new_homes`, which that of 0.5 does not know
    makes_homes: bool = False
    #: the plan is only shown: it comes at once or not at all, and nobody asks the repository
    is_dry_run: bool = False


class NewPool(_Message, frozen=True, kw_only=True):
    """A pool on an empty device, in a file of that size, or else in a file that grows by itself."""

    node: str = ""
    hostname: str = ""
    device: str = ""
    size_bytes: int = 0


class NamedVolume(_Message, frozen=True, kw_only=True):
    """The anonymous volume of a database, and the name that it gets."""

    service: str
    path: str
    name: str
    #: both are empty if an interrupted run has moved the files already
    task: str = ""
    anonymous_name: str = ""


class NewHome(_Message, frozen=True, kw_only=True):
    """Services that begin to stay with their volumes."""

    #: the first is the owner
    services: Sequence[str]
    #: if not, each replica of the only service has a home of its own
    is_shared: bool
    #: the node with the data of each slot, beginning with the first
    nodes: Sequence[str]
    named_volumes: Sequence[NamedVolume] = ()


class Settings(_Message, frozen=True, kw_only=True):
    """By service: the value of `PROTECTED`, and the owner of its new home."""

    policies: Mapping[str, str] = {}
    owners: Mapping[str, str] = {}


class Plan(_Message, frozen=True, kw_only=True):
    """What `swarmd protect` will do, in this order."""

    #: sentences for the user: the steps, and what they cost
    lines: Sequence[str] = ()
    costs: Sequence[str] = ()
    #: sentences on the data that it leaves without a copy
    gaps: Sequence[str] = ()
    creates_repository: bool = False
    new_homes: Sequence[NewHome] = ()
    pools: Sequence[NewPool] = ()
    #: slot → node
    moves: Mapping[str, str] = {}
    settings: Settings = Settings()
    #: the slots whose last backup, if any, may be of other data or long ago
    backups: Sequence[str] = ()


class HomeStatus(_Message, frozen=True, kw_only=True):
    """How far the copies of one home are."""

    slot: str
    #: its services, as the files name them
    title: str
    node: str = ""
    has_mirror: bool = False
    has_backup: bool = False
    #: what its first copies wait for; empty once they are made
    waits_for: str = ""
    #: a node works on that
    is_busy: bool = False
    #: the operation that the client is to request now, if any
    next_action: str = ""
    #: what has failed, so that one of its copies may not bring it back
    failure: str = ""


class Status(_Message, frozen=True, kw_only=True):
    """How well a stack or a service is protected now."""

    is_protected: bool = False
    #: a deployment has yet to end, or to start its tasks
    is_deploying: bool = False
    homes: Sequence[HomeStatus] = ()
    #: sentences for the user: what a dead host costs, and what is still exposed
    outcomes: Sequence[str] = ()
    exposures: Sequence[str] = ()
    #: sentences that follow the outcomes: the limit of a fail-over, and the loss of all hosts
    details: Sequence[str] = ()
    #: a node that is up has been promoted, and has no vote yet
    awaits_managers: bool = False
