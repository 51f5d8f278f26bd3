"""Plans a hand-back: the return of the hosts from swarmd to Docker's former swarm.  Pure.

It finds the node that now has the data of each slot (one replica, such as `db.1`), what has changed
since the move to swarmd, and any reasons to refuse.  "Former" means as it was in Docker's swarm
before that move.
"""

import hashlib
import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

import msgspec

from swarmd.cli.commands.hosts.tunnel_ends import list_pairs
from swarmd.cli.commands.hosts.turns import name_of
from swarmd.cli.commands.swarm_mode import _refusals, _slots
from swarmd.cli.commands.swarm_mode._move_plan import describe_outage, format_date, list_tunnel_ends
from swarmd.cli.commands.swarm_mode._record import (
    NOWHERE,
    FormerNode,
    FormerService,
    Placement,
    Record,
)
from swarmd.cli.commands.swarm_mode._refusals import DockerHost
from swarmd.cli.commands.swarm_mode._slots import Inventory, Lists, PlacedService, Slot
from swarmd.client.http import Json
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.lib.releases import is_older
from swarmd.model.names import NAMESPACE_LABEL, short_image
from swarmd.model.node_steps import (
    advise_demoting,
    advise_emptying,
    advise_leaving,
    advise_removing,
)
from swarmd.model.settings import home_label, is_sticky, read_encryption
from swarmd.model.spec import SECOND
from swarmd.model.storage.volumes import (
    REPLICA_SUFFIX,
    expand_slot,
    home_slot,
    volumes,
)
from swarmd.ports import Timestamp

#: Docker renews a certificate long before it expires, but needs a moment for that after its return.
_CERTIFICATE_MARGIN_S = 600
#: The first engine whose swarm runs with the firewall backend nftables.
_NFTABLES_SINCE = (29, 10)


@dataclass(frozen=True)
class BackPlan:
    """What the hand-back does."""

    #: The record, with the shutdowns, placements and task counts for the way back.
    record: Record
    lines: Sequence[str]
    refusals: Sequence[str]


def take_fingerprints(swarm: Json, lists: Lists) -> dict[str, str]:
    """Return a digest of each object by its title, such as `service web`, to detect changes later."""
    objects_by_title: dict[str, object] = {"the swarm's settings": swarm["Spec"]}
    for service in lists["services"]:
        objects_by_title[f"service {service['Spec']['Name']}"] = service["Spec"]
    for kind in ("secret", "config"):
        for payload in lists[f"{kind}s"]:
            spec = payload["Spec"]
            objects_by_title[f"{kind} {spec['Name']}"] = (payload["ID"], spec.get("Labels"))
    for network in lists["networks"]:
        if network["Scope"] == "swarm" and not _slots.is_predefined(network):
            objects_by_title[f"network {network['Name']}"] = network["Id"]
    for node in lists["nodes"]:
        labels = (node["Spec"].get("Labels") or {}).items()
        user_labels = {key: text for key, text in labels if not key.startswith("swarmd.")}
        objects_by_title[f"node {name_of(node)}"] = (node["Spec"]["Role"], user_labels)
    return {
        title: hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()
        for title, value in objects_by_title.items()
    }


def plan_back(
    record: Record, swarm: Json, lists: Lists, inventories: Mapping[str, Inventory], now: Timestamp
) -> BackPlan:
    """Plan the hand-back.  `inventories` has the former nodes that are still members, by node id."""
    return _Planner(record, lists, inventories).plan(swarm, now)


def check_nodes(record: Record, nodes: Sequence[Json]) -> Iterator[str]:
    """Yield why these nodes of swarmd cannot become Docker's again."""
    former_ids = {node.id for node in record.nodes}
    for node in nodes:
        name = name_of(node)
        if node["ID"] not in former_ids:
            cause = f"Node {name} has joined since the move, so Docker's swarm does not know it"
            yield f"{Advice(cause, (_advise_taking_out(node),))}."
        elif node["Status"]["State"] != "ready":
            yield f"Node {name} is down: start it. If it is gone for good, see `swarmd status`."
    present_ids = {node["ID"] for node in nodes}
    removed_managers = [node.hostname for node in record.managers if node.id not in present_ids]
    if 2 * len(removed_managers) >= len(record.managers):
        yield (
            f"Docker's swarm has no quorum without {', '.join(removed_managers)}. See 'Going back by hand' in "
            "docs/reference/from-swarm.md."
        )


def _advise_taking_out(node: Json) -> NextStep:
    steps = [advise_emptying(node["ID"], "take it out, with its data moved away first")]
    if node["Spec"]["Role"] == "manager":
        steps.append(advise_demoting(node["ID"], "demote it"))
    steps.append(advise_leaving("let it leave", host=name_of(node)))
    steps.append(advise_removing(node["ID"], "its entry"))
    return chain_steps(*steps)


def check_host(node: FormerNode, host: DockerHost) -> Iterator[str]:
    """Yield why Docker's swarm would not start on the host of a former node."""
    if host.node_id != node.id:
        yield (
            f"{node.login} is not node {node.hostname}, or its docker command does not see the "
            "swarm: run `swarmd front on` there. `swarmd node add USER@HOST` tells this machine "
            "how to log in to a node."
        )
        return
    if not host.has_set_aside_swarm:
        yield f"{node.login} has lost {node.engine_root}/swarm.set-aside: put it back."
    if node.address not in ("", host.address):
        yield f"Docker's swarm knows {node.hostname} as {node.address}: give it that address again."
    if setting := _find_incompatible_setting(host.info):
        yield (
            f"Docker's swarm does not start with {setting}: remove that from /etc/docker/daemon.json "
            f"on {node.login}, and restart its engine."
        )


def _find_incompatible_setting(info: Json) -> str:
    if info.get("LiveRestoreEnabled"):
        return "live-restore"
    firewall = (info.get("FirewallBackend") or {}).get("Driver", "")
    if firewall.startswith("nftables") and is_older(info["ServerVersion"], _NFTABLES_SINCE):
        return "firewall-backend, before Engine 29.10"
    return ""


def _advise_removal(name: str, purpose: str, change: str) -> NextStep:
    return NextStep(
        purpose,
        ("swarmd", "service", "rm", name),
        "its volumes stay, and it returns without tasks",
        then=(NextStep(f"give it {change} in Docker's swarm, before you start it"),),
    )


def _advise_on_file(placed: PlacedService) -> Iterator[str]:
    """Yield advice on adding the formerly anonymous volumes to the service's stack file."""
    for mount in placed.formerly_anonymous_mounts:
        source = mount["Source"]
        name = source.removesuffix(REPLICA_SUFFIX) if placed.replicas == 1 else source
        yield (
            f"In the file of {placed.name}, mount a volume with `name: '{name}'` at "
            f"{mount['Target']}, or Docker's next deployment starts it empty."
        )


class _Planner:
    """Plans one hand-back."""

    def __init__(self, record: Record, lists: Lists, inventories: Mapping[str, Inventory]) -> None:
        self._record = record
        self._lists = lists
        self._inventories = inventories
        self._hostnames = {node.id: node.hostname for node in record.nodes}
        self._lines: list[str] = []
        self._refusals: list[str] = []

    def plan(self, swarm: Json, now: Timestamp) -> BackPlan:
        """Return the plan."""
        record = self._record
        if now // SECOND + _CERTIFICATE_MARGIN_S > record.expires_at:
            self._refusals.append(
                f"Docker's certificates have expired on {format_date(record.expires_at)}. See "
                "'Going back by hand' in docs/reference/from-swarm.md."
            )
        inventories_by_hostname = {
            self._hostnames[key]: node_inventory
            for key, node_inventory in self._inventories.items()
        }
        self._refusals += _refusals.check_containers(inventories_by_hostname)
        current_services = {
            placed.name: self._follow_homes(placed)
            for placed in _slots.place_services(self._lists, self._inventories)
        }
        placements = [
            self._place(former, current_services.get(former.name)) for former in record.services
        ]
        self._describe_new_volumes(current_services)
        shutdowns = {
            node_id: _slots.plan_shutdown(
                node_id, inventory, list(current_services.values()), self._lists
            )
            for node_id, inventory in self._inventories.items()
        }
        running_counts = {
            former.id: current_services[former.name].count_running()
            for former in record.services
            if former.name in current_services
        }
        planned_record = msgspec.structs.replace(
            record,
            nodes=tuple(self._list_nodes([placement for placement in placements if placement])),
            shutdowns=shutdowns,
            placements=tuple(filter(None, placements)),
            running=running_counts,
        )
        return BackPlan(planned_record, list(self._describe(swarm, planned_record)), self._refusals)

    def _describe_new_volumes(self, current: Mapping[str, PlacedService]) -> None:
        former_names = {former.name for former in self._record.services}
        self._lines += [
            f"{name} does not return. Its anonymous volume at {mount['Target']} stays, as "
            f"{mount['Source'].removesuffix(REPLICA_SUFFIX)}."
            for name, placed in current.items()
            if name not in former_names
            for mount in placed.named_mounts
        ]

    def _list_nodes(self, placements: Sequence[Placement]) -> Iterator[FormerNode]:
        """Yield the nodes that return.  A formerly drained node becomes active if a slot needs it."""
        needed_node_ids = {node_id for placement in placements for node_id in placement.node_ids}
        for node in self._record.nodes:
            if node.id in needed_node_ids and node.availability == "drain":
                self._lines.append(
                    f"{node.hostname} is not drained again, since tasks return to it."
                )
                yield msgspec.structs.replace(node, availability="active")
            elif node.id in self._inventories:
                yield node

    def _follow_homes(self, placed: PlacedService) -> PlacedService:
        """Return the service with each sticky slot on its home, the node to which it is pinned.

        The home has the slot's data, even if no task has run there yet.
        """
        if not is_sticky(placed.labels):
            return placed
        slots_by_former_number = {slot.former_number: slot for slot in placed.slots}
        slots = []
        for number in range(1, (placed.replicas or 0) + 1):
            slot = replace(
                slots_by_former_number.get(number) or Slot(number, number), number=number
            )
            label = home_label(*home_slot(placed.labels, placed.name, number))
            home_node_ids = [
                node["ID"]
                for node in self._lists["nodes"]
                if label in node["Spec"].get("Labels", {})
            ]
            slots.append(
                replace(slot, node_id=home_node_ids[0]) if len(home_node_ids) == 1 else slot
            )
        return replace(placed, slots=slots)

    def _place(self, former: FormerService, placed: PlacedService | None) -> Placement | None:
        """Return how a former service restarts in Docker's swarm, or None if Docker needs no help.

        `placed` is the service as it is now under swarmd, or None if it was removed.
        """
        if placed is None:
            return self._place_removed(former)
        if former.is_global != ("Global" in placed.spec["Mode"]):
            return self._place_removed(former, "has another mode now")
        placement = _slots.plan_placement(placed, former.id)
        if (former.has_data or placed.has_data) and not _slots.is_job(placed.spec):
            self._check_image(former, placed)
        if placement is None:
            return self._place_removed(former, "mounts no data now") if former.has_data else None
        self._refusals += _refusals.check_gaps(placed, "swarmd")
        self._check_volumes(placed)
        placement = self._obey_constraints(former, placed, placement)
        hosts = dict.fromkeys(self._hostnames.get(key, "") for key in placement.node_ids)
        if placed.has_data and any(hosts):
            self._lines.append(f"{placed.name} starts on {', '.join(filter(None, hosts))}.")
        if NAMESPACE_LABEL in placed.labels:
            self._lines += _advise_on_file(placed)
        return placement

    def _place_removed(self, former: FormerService, why: str = "was removed") -> Placement | None:
        """Let a removed or changed service return without tasks.

        Its former spec may no longer fit the data, so the user has to start the service.
        """
        candidates = (
            recorded for recorded in self._record.placements if recorded.service_id == former.id
        )
        placement = next(candidates, None)
        if placement is None:
            return None
        names = {expand_slot(mount.get("Source", ""), 1) for mount in placement.mounts}
        hosts = [
            self._hostnames[node_id]
            for node_id, inventory in self._inventories.items()
            if not names.isdisjoint(inventory.volumes)
        ]
        where = f" Its volumes are on {', '.join(hosts)}." if hosts else ""
        if placement.replicas is None:
            self._lines.append(
                f"{former.name} {why}, so it returns without tasks. To start it, run `docker service "
                f"update --constraint-rm {NOWHERE} {former.name}`.{where}"
            )
            return msgspec.structs.replace(placement, is_held=True)
        self._lines.append(f"{former.name} {why}, so it returns with 0 replicas.{where}")
        return msgspec.structs.replace(placement, replicas=0, node_ids=())

    def _obey_constraints(
        self, former: FormerService, placed: PlacedService, placement: Placement
    ) -> Placement:
        """Apply the former constraints to a placement, and refuse slots with data on excluded nodes.

        Any other slot on an excluded node may go to any node.
        """
        excluded = former.excluded_node_ids
        for slot in placed.slots:
            has_data = slot.has_local_data or is_sticky(placed.labels)
            if slot.number and has_data and slot.node_id in excluded:
                cause = (
                    f"{placed.name}.{slot.former_number} has its data on "
                    f"{self._hostnames[slot.node_id]}, which its former constraints exclude"
                )
                steps = (
                    _advise_removal(placed.name, "keep it there", "other constraints"),
                    NextStep("or move it back first"),
                )
                self._refusals.append(f"{Advice(cause, steps)}.")
        node_ids = ("" if node_id in excluded else node_id for node_id in placement.node_ids)
        return msgspec.structs.replace(placement, node_ids=tuple(node_ids))

    def _check_image(self, former: FormerService, placed: PlacedService) -> None:
        """Refuse if the service has run another image on its data than Docker would start."""
        image = _slots.get_container_spec(placed.spec)["Image"]
        image_ids = {slot.image_id for slot in placed.slots} - {""}
        if image == former.image or (image_ids and image_ids.issubset(former.image_ids)):
            return
        name = former.name
        cause = (
            f"{name} has run {short_image(image)} on its data, and Docker would start the former "
            f"{short_image(former.image)} on it"
        )
        steps = (
            _advise_removal(name, "keep the new image", "that image"),
            NextStep("or go back to the former image first, with data that fits it"),
        )
        self._refusals.append(f"{Advice(cause, steps)}.")

    def _check_volumes(self, placed: PlacedService) -> None:
        """Refuse each slot whose node lacks its volumes.  Docker would create them, and start empty."""
        sources = [
            volume.name for volume in volumes(placed.spec) if volume.keeps_data and volume.is_local
        ]
        numbers_without_task = range(len(placed.slots) + 1, (placed.replicas or 0) + 1)
        for slot in (*placed.slots, *(Slot(number, number) for number in numbers_without_task)):
            names = [
                name
                for name in (expand_slot(source, slot.number) for source in sources)
                if "{{" not in name
            ]
            inventory = self._inventories.get(slot.node_id)
            if inventory is None:
                has_run = is_sticky(placed.labels) or any(
                    name in other_inventory.volumes
                    for other_inventory in self._inventories.values()
                    for name in names
                )
                is_lost = (bool(names) and has_run) or (placed.has_data and slot.has_run)
            else:
                is_lost = any(name not in inventory.volumes for name in names)
            if is_lost and slot.number:
                self._refusals.append(
                    f"{placed.name}.{slot.former_number} is not at its data, so Docker might start "
                    f"it empty. First let it run: see `swarmd service explain {placed.name}`."
                )

    def _describe(self, swarm: Json, planned: Record) -> Iterator[str]:
        yield "Docker's swarm returns as it was at the move, with its ids and with the current data."
        yield from (f"  {line}" for line in self._lines)
        if changes := list(self._list_changes(swarm)):
            yield "These changes are undone, except for the replicas and mounts of services with data:"
            yield from (f"  {change}" for change in changes)
        for node_id, inventory in self._inventories.items():
            for name in _slots.list_overlay_users(inventory, self._lists):
                yield (
                    f"Container {name} on {self._hostnames[node_id]} loses its overlay networks: "
                    "create it again afterwards."
                )
        yield (
            "swarmd's swarm is erased, with its history, routes, mirrors and schedules. "
            "`swarmd backup` saves its state. Volumes and backups stay."
        )
        if list_pairs(
            list_tunnel_ends(planned), read_encryption(swarm["Spec"].get("Labels") or {})
        ):
            yield (
                "The traffic between the nodes is plain again: Docker encrypts only networks with "
                "`--opt encrypted`, and never that of published ports."
            )
        yield describe_outage(planned)
        yield f"Docker's certificates are valid until {format_date(self._record.expires_at)}."

    def _list_changes(self, swarm: Json) -> Iterator[str]:
        before = self._record.fingerprints
        now = take_fingerprints(swarm, self._lists)
        for title in sorted(before.keys() | now.keys()):
            if title not in before:
                yield f"added: {title}"
            elif title not in now:
                yield f"removed: {title}"
            elif before[title] != now[title]:
                yield f"changed: {title}"
        former_availabilities = {node.id: node.availability for node in self._record.nodes}
        for node in self._lists["nodes"]:
            if former_availabilities.get(node["ID"]) not in (None, node["Spec"]["Availability"]):
                yield f"changed: the availability of node {name_of(node)}"
