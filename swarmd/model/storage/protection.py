"""The labels of a protected stack, and the messages of `swarmd protect`.

To *protect* a stack is to give its data backups, a *mirror* (a periodic copy on a second node) and
a fail-over.  The unit of protection is a *home*: data on one node, with the services that are
pinned there.  If several services share a home, one of them, the *owner*, carries these settings.

Each service's label `PROTECTED` names the settings that its data should have.  That list is the
service's *policy*.  A deployment or a rollback passes the policy on, so the Compose files need not
mention it.
"""

from collections.abc import Collection, Mapping, Sequence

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
lazy from swarmd.model.spec import ServiceSpec

type _Labels = Mapping[str, str]
#: The labels of a protected stack's services, by their names.  Empty for any other stack.
type Protection = Mapping[str, _Labels]

#: The value of `PROTECTED` for a service that the protection of its stack leaves out.
NO_POLICY = "none"
#: The entry of `Status.exposures` for a swarm without a repository.
NO_BACKUP = "There is no backup, and a mirror copies a mistake at once: add --backup-to LOCATION."
#: The label that names those settings of a service that come from the protection, not from its
#: file.
_ADDED_LABEL = "io.swarmd.protected.added"
_DEFAULTS = {BACKUP: "@daily", MIRROR: "10s", FAILOVER_MAX_LOSS: "5m"}
#: With a slow mirror, a fail-over accepts a copy that is this many intervals old.
_MAX_LOST_INTERVALS = 3
#: A mirror with a longer interval than this counts as slow.
_SLOW_INTERVAL_NS = 100 * 10**9


def format_policy(settings: Collection[str]) -> str:
    """Return the value of `PROTECTED` that asks for these settings."""
    return ",".join(sorted(settings)) or NO_POLICY


def is_protected(labels: _Labels) -> bool:
    """Whether the protection of a service's stack asks for any copy of its data."""
    return bool(_read_settings(labels, PROTECTED))


def _read_settings(labels: _Labels, key: str) -> set[str]:
    return set(labels.get(key, "").split(",")) & _DEFAULTS.keys()


def strip_protection(labels: _Labels) -> dict[str, str]:
    """Return the labels without those that the protection has added."""
    return {key: text for key, text in strip_added_settings(labels).items() if key != PROTECTED}


def strip_added_settings(labels: _Labels) -> dict[str, str]:
    """Return the labels without the settings that the protection gives the owner of a home."""
    added = {_ADDED_LABEL, *_read_settings(labels, _ADDED_LABEL)}
    return {key: text for key, text in labels.items() if key not in added}


def mark_as_owner(labels: _Labels) -> dict[str, str]:
    """Return the labels for a `Protection` in which the service owns data, whatever it mounts."""
    return {_ADDED_LABEL: "", **labels}


def has_own_settings(labels: _Labels) -> bool:
    """Whether a service itself says how its data is copied.  Only the owner of a home can."""
    return any(key.startswith((*_DEFAULTS, MOVE_AFTER)) for key in strip_protection(labels))


def has_same_copies(owner_labels: _Labels, labels: _Labels) -> bool:
    """Whether the owner of a home has each setting that the protection has added to `labels`."""
    added = _read_settings(labels, _ADDED_LABEL)
    return all(owner_labels.get(key) == labels.get(key) for key in added)


def add_protection(specs: Mapping[str, Spec], protection: Protection) -> dict[str, dict[str, str]]:
    """Return the labels of these specs with the protection.  Their own settings win."""
    new_labels = {name: strip_protection(spec.get("Labels", {})) for name, spec in specs.items()}
    if not protection:
        return new_labels
    # A new home gets every setting that any service of the stack has in its policy.
    stack_policy = set[str]()
    for labels in protection.values():
        stack_policy |= _read_settings(labels, PROTECTED)
    homes: dict[str, list[str]] = {}
    for name, spec in specs.items():
        if "Replicated" in spec["Mode"]:
            owner = new_labels[name].get(SHARED_HOME) or name
            homes.setdefault(owner, []).append(name)
    for owner, members in homes.items():
        # A home keeps the policy of its owner, or else that of its first member that had one.
        former_labels = [protection[name] for name in (owner, *members) if name in protection]
        policy = _read_settings(former_labels[0], PROTECTED) if former_labels else stack_policy
        for name in members:
            new_labels[name][PROTECTED] = format_policy(policy)
        # A partial deployment may lack the members that have the volumes.
        was_owner = _ADDED_LABEL in protection.get(owner, {})
        has_data = was_owner or any(_has_data(specs[name]) for name in members)
        if owner in members and has_data and is_sticky(new_labels[owner]):
            former_settings = (
                _find_owner_labels(former_labels[0], protection) if former_labels else {}
            )
            new_labels[owner] |= _choose_settings(new_labels[owner], policy, former_settings)
    return new_labels


def protect_specs(
    specs: Mapping[str, ServiceSpec], protection: Protection
) -> dict[str, ServiceSpec]:
    """Return a stack's specs with this protection, and joined to its homes where they can be."""
    homes: dict[str, list[str]] = {}
    for name, spec in specs.items():
        if owner := spec.labels.get(SHARED_HOME):
            homes.setdefault(owner, []).append(name)
    json_specs = {name: msgspec.to_builtins(spec) for name, spec in specs.items()}
    for owner, members in homes.items():
        former_owner = protection.get(owner, {}).get(SHARED_HOME)
        owner_labels = specs[owner].labels if owner in specs else {}
        if former_owner in homes and not has_own_settings(owner_labels):
            for name in members:
                json_specs[name]["Labels"][SHARED_HOME] = former_owner
    labels = add_protection(json_specs, protection)
    return {name: replace(spec, labels=labels[name]) for name, spec in specs.items()}


def _find_owner_labels(member: _Labels, protection: Protection) -> _Labels:
    """Return the labels of the owner of a member's home, or the member's own if there is none."""
    return protection.get(member.get(SHARED_HOME, ""), member)


def _has_data(spec: Spec) -> bool:
    return any(item.keeps_data and item.is_local and not item.device for item in volumes(spec))


def _choose_settings(
    own_labels: _Labels, policy: set[str], former_labels: _Labels
) -> dict[str, str]:
    """Return the settings to add to the owner of a home.

    A setting that the home had before keeps its value from `former_labels`.
    """
    if SHARED_HOME not in own_labels:
        # Each replica has a home of its own.  Such replicas are only backed up, because one that
        # fails over to an earlier state would be inconsistent with the others.
        policy = policy & {BACKUP}
    defaults = dict(_DEFAULTS)
    interval = mirror_interval({**former_labels, **own_labels}) or 0
    if interval > _SLOW_INTERVAL_NS:
        defaults[FAILOVER_MAX_LOSS] = duration_text(_MAX_LOST_INTERVALS * interval)
    added = {
        key: former_labels.get(key) or defaults[key]
        for key in sorted(policy)
        if key not in own_labels
    }
    if own_labels.get(MIRROR) == "":  # the service has turned its mirror off
        added.pop(FAILOVER_MAX_LOSS, None)
    return {**added, _ADDED_LABEL: ",".join(added)} if added else {}


class _Message(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    pass


class Options(_Message, frozen=True, kw_only=True):
    """The options of `swarmd protect`."""

    #: the location of the swarm's first backup repository
    location: str = ""
    #: the text of that repository's secret
    credentials: str = ""
    #: the size of each new pool's file; None lets the plan choose, and 0 makes no pool
    pool_bytes: int | None = None
    #: node → the empty device that is to become its pool
    devices: Mapping[str, str] = {}
    #: whether the client carries out `Plan.new_homes`; a manager of 0.6 requires it
    makes_homes: bool = False
    #: whether the plan is only shown.  The request then fails if the hosts do not answer within
    #: seconds, and the repository is not contacted
    is_dry_run: bool = False
    #: whether the client carries out `Plan.pool_moves`, which a client of 0.6 does not know
    fills_pools: bool = False


class NewPool(_Message, frozen=True, kw_only=True):
    """A new pool: on an empty device, in a file of a given size, or in a file that grows."""

    node: str = ""
    hostname: str = ""
    device: str = ""
    size_bytes: int = 0


class NamedVolume(_Message, frozen=True, kw_only=True):
    """The anonymous volume of a database, and the name that it gets."""

    service: str
    path: str
    name: str
    #: this and the next field are empty if an interrupted run has moved the files already
    task: str = ""
    anonymous_name: str = ""


class NewHome(_Message, frozen=True, kw_only=True):
    """Services that will stay with their volumes from now on."""

    #: the first one is the owner of the home
    services: Sequence[str]
    #: if this is false, each replica of the only service has a home of its own
    is_shared: bool
    #: the node with the data of each slot, beginning with the first
    nodes: Sequence[str]
    named_volumes: Sequence[NamedVolume] = ()


class Settings(_Message, frozen=True, kw_only=True):
    """The labels to set, by service: the value of `PROTECTED`, and the owner of its new home."""

    policies: Mapping[str, str] = {}
    owners: Mapping[str, str] = {}


class Plan(_Message, frozen=True, kw_only=True):
    """What `swarmd protect` will do, in this order."""

    #: sentences for the user that describe the steps
    lines: Sequence[str] = ()
    #: sentences on what the steps cost
    costs: Sequence[str] = ()
    #: sentences on the data that the plan leaves without a copy
    gaps: Sequence[str] = ()
    creates_repository: bool = False
    new_homes: Sequence[NewHome] = ()
    pools: Sequence[NewPool] = ()
    #: slot → node
    moves: Mapping[str, str] = {}
    settings: Settings = Settings()
    #: the slots without a mirror whose data is to move into the pool of its node
    pool_moves: Sequence[str] = ()
    #: the slots whose last backup, if any, may be of other data or long ago
    backups: Sequence[str] = ()


class HomeStatus(_Message, frozen=True, kw_only=True):
    """The progress of one home's copies."""

    slot: str
    #: the home's services, as the files name them
    title: str
    node: str = ""
    has_mirror: bool = False
    has_backup: bool = False
    #: whether its node has reported a pool that can take data, and that the data is in it
    has_pool: bool = False
    is_in_pool: bool = False
    #: what its first copies wait for; empty once they are made
    waits_for: str = ""
    #: whether a node is doing the work that `waits_for` names
    is_busy: bool = False
    #: the operation that the client should request now, if any
    next_action: str = ""
    #: a failure because of which one of the copies may not bring the data back
    failure: str = ""


class Status(_Message, frozen=True, kw_only=True):
    """How well a stack or a service is protected now."""

    is_protected: bool = False
    #: whether a deployment has yet to end, or to start its tasks
    is_deploying: bool = False
    homes: Sequence[HomeStatus] = ()
    #: sentences for the user on what is lost if a host dies
    outcomes: Sequence[str] = ()
    #: sentences on what is still exposed
    exposures: Sequence[str] = ()
    #: sentences that follow the outcomes: the limit of a fail-over, and the loss of all hosts
    details: Sequence[str] = ()
    #: whether a node that is up has been promoted, but has no vote yet
    awaits_managers: bool = False
