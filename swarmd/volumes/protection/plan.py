"""Decides on the pools, moves and settings that protect a project.

`swarmd protect` gives a project's data backups, a mirror on a second node, and a fail-over to that
mirror.  This module only makes the plan.  Its terms are:

    home     here a group of services that stay with the same volumes, on one node (`Home`)
    unit     one or more homes that will be kept on one node and mirrored together, so that each
             copy has all their data from the same moment
    pool     a node's btrfs file system for mirrored data, either on a device or in a file on the
             node's own disk; both ends of a mirror need one.  A unit without a mirror gets one for
             its snapshots, with which backups and releases stop nothing
    policy   the settings that a service is to have: backup, mirror and fail-over

`options.pool_bytes` is the size of new pool files.  None lets the plan choose, and 0 forbids them.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from swarmd.errors import PreconditionError
from swarmd.lib.advice import Advice
from swarmd.lib.golang import size_text
from swarmd.lib.printable import quote_word
from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.model.settings import BACKUP, home_label
from swarmd.model.storage.homes import describe_failover_cost
from swarmd.model.storage.operation import Mode
from swarmd.model.storage.pool_growth import (
    MIN_RESERVE_BYTES,
    advise_on_room,
    count_available,
    count_reserve,
)
from swarmd.model.storage.protection import NewPool, Options, Plan, Settings, format_policy
from swarmd.model.storage.volumes import FAILOVER_MAX_LOSS, MIRROR, SHARED_HOME
from swarmd.ports.pool import PoolInfo
from swarmd.store.entry import level_of
from swarmd.store.find import refer_to_node
from swarmd.store.losses import find_last_backup
from swarmd.store.view import View
from swarmd.volumes.hosts import HostFacts
from swarmd.volumes.local import SPARE_BYTES
from swarmd.volumes.lookups import has_enough_managers, is_in_pool, name_of
from swarmd.volumes.pins import advise_on_pinned_mirror
from swarmd.volumes.protection.homes import (
    Home,
    can_join,
    join_words,
    list_places,
    list_services,
    name_homes,
)
from swarmd.volumes.repository import location_of
from swarmd.volumes.requests import backup_mode, needs_snapshots
from swarmd.volumes.slots import assume_moved, refusal

_GIB = 1 << 30
#: A unit gets pools on its home, on its mirror's node, and on a node for the next mirror after a
#: fail-over.
_POOLS_PER_UNIT = 3
#: A pool needs room for twice the data, so that a restore fits beside it.
_NEEDED_COPIES = 2
#: A new pool of a fixed size gets room for this many copies if it can, so that the data can grow.
_WANTED_COPIES = 4
_USUAL_POOL_BYTES = 10 * _GIB


class Survey(NamedTuple):
    """What the nodes have reported."""

    hosts: Mapping[NodeID, HostFacts]
    #: the bytes of each home's data, by `Home.subject`
    sizes: Mapping[str, int]


class _Unit(NamedTuple):
    """Homes that are merged into one.  The owner of the first becomes the owner of all."""

    homes: Sequence[Home]
    node: Node
    #: The nodes that are to have a pool for the unit, beginning with its own node.  A unit without a
    #: mirror has only that node, or none.
    pool_nodes: Sequence[Node]
    #: why the unit cannot be placed; empty if it can
    problem: str = ""
    #: why a unit without a mirror cannot have the pool that it should have
    pool_obstacle: str = ""

    @property
    def has_mirror(self) -> bool:
        """Whether a second node is to keep a copy."""
        return len(self.pool_nodes) > 1

    @property
    def is_in_pool(self) -> bool:
        """Whether all its data is together in the pool of its node already."""
        volumes = [name for home in self.homes for name in home.volumes]
        return not _list_moved(self) and is_in_pool(self.node, volumes)

    @property
    def is_merged(self) -> bool:
        """Whether the unit has more than one home."""
        return len(self.homes) > 1


class Planner:
    """Plans the protection of one project.  The keys of `options.devices` are node ids."""

    def __init__(self, view: View, stack: str, options: Options, survey: Survey) -> None:
        self._view = view
        self._stack = stack
        self._options = options
        self._survey = survey
        self._location = location_of(view) or options.location
        #: the bytes that the units planned so far bring into each node's pool
        self._planned_bytes = Counter[NodeID]()

    def plan(self, homes: Sequence[Home]) -> Plan:
        """Return the plan that protects these homes.  Raises PreconditionError, with the remedy."""
        units = list(self._form_units(homes))
        if not (self._location or any(unit.has_mirror for unit in units)):
            if pin := next(filter(None, map(self._advise_on_pin, units)), None):
                raise PreconditionError(
                    f"no second host can keep a copy of {self._stack}, because {pin.cause}. For "
                    "backups alone, name a place with --backup-to"
                ).with_steps(*pin.steps)
            raise PreconditionError(
                f"no second host can keep a copy of {self._stack}: add one with `swarmd node add`, "
                "or name a place for backups with --backup-to"
                if units
                else f"{self._stack} has no data in volumes: there is nothing to protect"
            )
        nodes = {node.id: node for unit in units for node in unit.pool_nodes}
        nodes |= {node.id: node for node in map(self._view.node, self._options.devices) if node}
        pools = [
            self._plan_pool(node) for node in nodes.values() if not self._survey.hosts[node.id].pool
        ]
        pools.sort(key=lambda pool: pool.hostname)
        creates_repository = bool(self._location) and not location_of(self._view)
        lines = list(_describe_repository(self._location)) if creates_repository else []
        lines += _describe_pools(pools, has_mirror=any(unit.has_mirror for unit in units))
        costs = [cost for unit in units for cost in self._describe_costs(unit)]
        costs += _describe_pool_costs(pools)
        return Plan(
            lines=[*lines, *(line for unit in units for line in self._describe(unit))],
            costs=costs,
            gaps=[gap for unit in units for gap in self._describe_gaps(unit)],
            creates_repository=creates_repository,
            pools=pools,
            moves={home.subject: unit.node.id for unit in units for home in _list_moved(unit)},
            settings=self._collect_settings(units),
            pool_moves=[unit.homes[0].subject for unit in units if len(unit.pool_nodes) == 1],
            backups=[unit.homes[0].subject for unit in units if self._needs_backup(unit)],
        )

    def _form_units(self, homes: Sequence[Home]) -> Iterator[_Unit]:
        waiting = list(homes)
        while waiting:
            unit = self._place([waiting.pop(0)])
            if unit.problem:
                raise PreconditionError(unit.problem)
            for home in list(waiting):
                if can_join(self._view, unit.homes, home):
                    joined = self._place([*unit.homes, home])
                    if not joined.problem:
                        unit = joined
                        waiting.remove(home)
            self._planned_bytes.update(
                {node.id: self._count_new_bytes(unit.homes) for node in unit.pool_nodes}
            )
            yield unit

    def _place(self, homes: Sequence[Home]) -> _Unit:
        """Choose the node that has most of the data, and the nodes for its mirror."""
        places = [node for node in list_places(homes) if self._can_run_all(homes, node)]
        min_places = 2 if homes[0].spares else 1
        if len(places) < min_places:
            return _Unit(homes, homes[0].node, (), "no node can run them all")

        def measure_local_data(place: Node) -> int:
            return self._measure([home for home in homes if home.node.id == place.id])

        node = max(places, key=measure_local_data)
        others = [other for other in places if other.id != node.id]
        # The user has forbidden new pool files, so both ends of the mirror must do without one.
        if self._options.pool_bytes == 0:
            others = (
                list(filter(self._has_pool_or_device, others))
                if self._has_pool_or_device(node)
                else []
            )
        if not others:
            return self._place_without_mirror(_Unit(homes, node, ()))
        size = self._count_new_bytes(homes)
        # Nodes that need no new pool file come first.
        others.sort(key=lambda other: not self._has_pool_or_device(other))
        nodes_with_room = [other for other in others if not self._check_room(other, size, 0)]
        arriving_bytes = self._measure([home for home in homes if home.node.id != node.id])
        problem = self._check_room(node, size, arriving_bytes)
        if not (problem or nodes_with_room):
            problem = self._check_room(others[0], size, 0)
        return _Unit(homes, node, [node, *nodes_with_room][:_POOLS_PER_UNIT], problem)

    def _place_without_mirror(self, unit: _Unit) -> _Unit:
        """Give the unit a pool on its own node if backups would stop it, and the node can have one."""
        if unit.is_in_pool or not self._wants_snapshots(unit):
            return unit
        arriving_bytes = self._measure(_list_moved(unit))
        if obstacle := self._check_room(unit.node, self._measure(unit.homes), arriving_bytes):
            return unit._replace(pool_obstacle=obstacle)
        return unit._replace(pool_nodes=[unit.node])

    def _wants_snapshots(self, unit: _Unit) -> bool:
        """Return whether a unit without a mirror should move into a pool.

        Replicas with a home each stop in turn, so their service stays up without one.  A swarm's
        only host gets a new pool only on request.
        """
        view = self._view
        options = self._options
        owner = unit.homes[0].owner
        level = min(level_of(view.cluster), unit.node.feature_level)
        has_volumes = any(home.volumes for home in unit.homes)
        if not (has_volumes and self._location and options.fills_pools and level >= LEVEL_0_7):
            return False
        if SHARED_HOME not in view.bound_spec(owner).labels or not needs_snapshots(view, owner):
            return False
        if options.pool_bytes is not None:
            return options.pool_bytes > 0 or unit.node.id in options.devices
        return len(view.nodes()) > 1 or self._has_pool_or_device(unit.node)

    def _advise_on_pin(self, unit: _Unit) -> Advice | None:
        """Name the constraint because of which the unit gets no mirror, if there is one."""
        pins = (
            advise_on_pinned_mirror(self._view, home.owner, home.slot, home.node, self._stack)
            for home in unit.homes
            if home.volumes and SHARED_HOME in self._view.bound_spec(home.owner).labels
        )
        return None if unit.has_mirror else next(filter(None, pins), None)

    def _has_pool_or_device(self, node: Node) -> bool:
        """Return whether the node has a pool already, or the user has named a device for a new one.

        Any other node would need a new pool in a file.
        """
        return bool(self._survey.hosts[node.id].pool) or node.id in self._options.devices

    def _can_run_all(self, homes: Sequence[Home], node: Node) -> bool:
        """Return whether the node can run all of these homes together.

        The caller knows that each fits there alone.  So the first home that has to move needs no check.
        Each further one is checked against a view in which the earlier ones have moved already.
        """
        moved: dict[str, str] = {}
        for home in (home for home in homes if home.node.id != node.id):
            if moved and refusal(assume_moved(self._view, moved), home.owner, home.slot, node):
                return False
            moved[home.subject] = node.id
        return True

    def _measure(self, homes: Sequence[Home]) -> int:
        return sum(self._survey.sizes[home.subject] for home in homes)

    def _is_mirrored(self, home: Home) -> bool:
        mirror = self._view.mirrors().get(home_label(home.owner.name, home.slot))
        return bool(mirror and mirror.copy and not mirror.needs_move)

    def _count_new_bytes(self, homes: Sequence[Home]) -> int:
        """Return how many bytes enter the pools.  Homes that are merged are all copied again."""
        return 0 if len(homes) == 1 and self._is_mirrored(homes[0]) else self._measure(homes)

    def _check_room(self, node: Node, size: int, arriving: int) -> str:
        """Return why the node's pool cannot take `size` more bytes, or "" if it can.

        `arriving` is the size of the data that first moves to the node's own disk.
        """
        facts = self._survey.hosts[node.id]
        needed = _NEEDED_COPIES * (size + self._planned_bytes[node.id]) + SPARE_BYTES
        if facts.pool and not facts.pool_problem:
            return self._check_pool(node, facts.pool, needed, arriving)
        problem = self._check_new_pool(node, needed, arriving)
        return problem and f"{problem} (--pool-size 0 does without new pools)"

    def _check_pool(self, node: Node, pool: PoolInfo, needed: int, arriving: int) -> str:
        room = pool.space.free_bytes
        if pool.file and pool.file.grows:
            room += max(count_available(pool.file.disk) - arriving, 0)
        if room >= needed:
            return ""
        word = quote_word(refer_to_node(self._view, node))
        remedy = advise_on_room(pool, word, needed + arriving)
        title = f"the pool in which {name_of(node)} keeps mirrored data"
        if pool.space.free_bytes < SPARE_BYTES:
            return f"{title} is full, so writes to it may fail, and it takes no copies: {remedy}"
        return (
            f"{title} has room for {size_text(room)}, and needs {size_text(needed)} for this data "
            f"and a restore of it: {remedy}"
        )

    def _check_new_pool(self, node: Node, needed: int, arriving: int) -> str:
        facts = self._survey.hosts[node.id]
        name = name_of(node)
        if facts.pool_problem:
            return f"{name} can have no pool: {facts.pool_problem}"
        if node.id in self._options.devices:
            room = facts.device_bytes
            remedy = "name a larger device"
        elif self._options.pool_bytes and self._options.pool_bytes < max(needed, _GIB):
            return f"a pool needs {size_text(max(needed, _GIB))} for this data: raise --pool-size"
        else:
            needed = max(needed, _GIB, self._options.pool_bytes or 0)
            room = max(facts.disk.free_bytes - MIN_RESERVE_BYTES - arriving, 0)
            remedy = f"free some space, or give it an empty disk with --pool-device {name}=DEVICE"
            if self._options.pool_bytes is None and room >= needed:
                room = max(count_available(facts.disk) - arriving, 0)
                reserve = size_text(count_reserve(facts.disk))
                remedy += f". Only with --pool-size does a pool take of the last {reserve}"
        if room >= needed:
            return ""
        return f"{name} has {size_text(room)} for a pool, and needs {size_text(needed)}: {remedy}"

    def _plan_pool(self, node: Node) -> NewPool:
        facts = self._survey.hosts[node.id]
        data_bytes = self._planned_bytes[node.id]
        if device := self._options.devices.get(node.id):
            return NewPool(node=node.id, hostname=name_of(node), device=device)
        if self._options.pool_bytes is None:
            return NewPool(node=node.id, hostname=name_of(node))
        free_bytes = facts.disk.free_bytes
        preferred_size = max(
            _WANTED_COPIES * data_bytes + _GIB, min(_USUAL_POOL_BYTES, free_bytes // 4)
        )
        size = min(preferred_size, (free_bytes - data_bytes) // 2) // _GIB * _GIB
        size = self._options.pool_bytes or max(
            size, _NEEDED_COPIES * data_bytes + SPARE_BYTES, _GIB
        )
        return NewPool(node=node.id, hostname=name_of(node), size_bytes=size)

    def _choose_policy(self, unit: _Unit) -> set[str]:
        policy = {BACKUP} if self._location else set[str]()
        if unit.has_mirror:
            policy.add(MIRROR)
            if has_enough_managers(self._view) and not unit.homes[0].obstacles:
                policy.add(FAILOVER_MAX_LOSS)
        # A host that is drained or down today must not end what an earlier run has set.
        labels = self._view.spec(unit.homes[0].owner).labels
        return policy | {key for key in (MIRROR, FAILOVER_MAX_LOSS) if labels.get(key)}

    def _needs_backup(self, unit: _Unit) -> bool:
        """Return whether the unit needs a backup now.

        A service that was created since its last backup may have new volumes, so it needs another.
        """
        owner = unit.homes[0].owner
        last_backup = find_last_backup(self._view, (owner.name, unit.homes[0].slot))
        is_current = last_backup and last_backup.at > owner.meta.created_at and not unit.is_merged
        return bool(self._location) and not (is_current and BACKUP in self._view.spec(owner).labels)

    def _collect_settings(self, units: Sequence[_Unit]) -> Settings:
        """Return the policy of each service, and the new owners of merged homes.

        A service without data gets everything that any unit has, in case it gets data later.
        """
        combined_policy = set[str]().union(*map(self._choose_policy, units)) or {BACKUP}
        services = list_services(self._view, self._stack)
        policies = {service.name: format_policy(combined_policy) for service in services}
        owners: dict[str, str] = {}
        for unit in units:
            for member in (member for home in unit.homes for member in home.members):
                policies[member.name] = format_policy(self._choose_policy(unit))
            owners |= {home.owner.name: unit.homes[0].owner.name for home in unit.homes[1:]}
        return Settings(policies=policies, owners=owners)

    def _describe(self, unit: _Unit) -> Iterator[str]:
        view = self._view
        node = name_of(unit.node)
        title = name_homes(view, unit.homes)
        labels = view.spec(unit.homes[0].owner).labels
        for home in _list_moved(unit):
            yield f"Move {name_homes(view, [home])} from {name_of(home.node)} to {node}."
        # One snapshot covers the whole unit, so the data of its homes is consistent in each copy.
        if unit.is_merged:
            yield f"Keep {title} together, so that each copy has their data of one moment."
        size = size_text(self._measure(unit.homes))
        if len(unit.pool_nodes) == 1:
            yield (
                f"Move the data of {title} ({size}) into the pool of {node}, so that backups and "
                "releases take a snapshot, and stop nothing."
            )
        steps = {
            MIRROR: f"Mirror the data of {title} ({size}) from {node} to a second host.",
            FAILOVER_MAX_LOSS: f"Start {title} on that mirror if {node} dies.",
            BACKUP: f"Back up the data of {title} to {self._location}, now and each day.",
        }
        policy = self._choose_policy(unit)
        yield from (text for key, text in steps.items() if key in policy and key not in labels)

    def _describe_costs(self, unit: _Unit) -> Iterator[str]:
        title = name_homes(self._view, unit.homes)
        policy = self._choose_policy(unit)
        labels = self._view.spec(unit.homes[0].owner).labels
        is_pooled = unit.is_in_pool or (not unit.is_merged and self._is_mirrored(unit.homes[0]))
        if unit.pool_nodes and not is_pooled:
            how_often = "for each move, and once more" if _list_moved(unit) else "once,"
            yield f"There is a short stop of {title} {how_often} as the data enters the pool."
        # The costs of a fail-over are named only if this plan adds it, and the service has none yet.
        if FAILOVER_MAX_LOSS in policy - labels.keys():
            yield f"{describe_failover_cost(title)}."
        owner = unit.homes[0].owner
        has_snapshots = (unit.pool_nodes or is_pooled) and needs_snapshots(self._view, owner)
        is_stopped = backup_mode(self._view, owner) is Mode.STOPPED and not has_snapshots
        if is_stopped and MIRROR not in policy and (self._needs_backup(unit) or unit.pool_obstacle):
            yield (
                f"Without a mirror, each backup stops {title} while it copies: daily, and before a "
                "new image of any service of the stack."
            )
        if unit.pool_obstacle:
            yield f"A pool would end the stops of {title}, but {unit.pool_obstacle}."

    def _describe_gaps(self, unit: _Unit) -> Iterator[str]:
        if pin := self._advise_on_pin(unit):
            title = name_homes(self._view, unit.homes)
            cause = f"There is no mirror and no fail-over of {title}, because {pin.cause}"
            yield f"{Advice(cause, pin.steps)}."


def _list_moved(unit: _Unit) -> list[Home]:
    return [home for home in unit.homes if home.node.id != unit.node.id]


def _describe_repository(location: str) -> Iterator[str]:
    yield f"Create the swarm's repository for backups at {location}."
    if location.startswith("s3:"):
        yield "Give the hosts the key in $AWS_ACCESS_KEY_ID, which should open only that bucket."


def _describe_pool_costs(pools: Sequence[NewPool]) -> Iterator[str]:
    files = [pool for pool in pools if not pool.device]
    if any(not pool.size_bytes for pool in files):
        yield (
            "A pool's file grows by itself to 2.5 times its data and about 3GiB, to more under heavy "
            "writes, and never shrinks. "
            f"It leaves a fifth of its disk free, and at least {size_text(MIN_RESERVE_BYTES)}."
        )
    if any(pool.size_bytes for pool in files):
        yield "A file of a fixed size takes all of it now, and grows only by `swarmd volume pool grow`."
    if files:
        yield (
            "A database makes about half as many commits a second in a file as on a disk of its own, "
            "which `swarmd protect --pool-device HOST=DEVICE` sets up."
        )


def _describe_pools(pools: Sequence[NewPool], *, has_mirror: bool) -> Iterator[str]:
    purpose = "mirrored data" if has_mirror else "snapshots"
    files = [
        f"{pool.hostname} ({size_text(pool.size_bytes)})" if pool.size_bytes else pool.hostname
        for pool in pools
        if not pool.device
    ]
    if files:
        yield f"Make a pool for {purpose} in a new file on {join_words(files)}."
    for pool in pools:
        if pool.device:
            yield f"Format {pool.device} of {pool.hostname} as its pool for {purpose}."
