"""Finds the node with the data of each service that `swarmd protect` must pin to a node first.

A *home* is the node to which a replica is pinned, because its volumes are there.  `swarmd up` gives
services their homes by labels, which those from `docker stack deploy` or `docker service create`
lack.  Several nodes may have a volume of the same name.  The real one is where the leader has bound
the service, or else the one that a task uses now.  If there is neither, only one node may have such
a volume.
"""

import posixpath
from collections.abc import Iterator, Mapping, Sequence

from swarmd.dispatcher.control.restart import may_run
from swarmd.dispatcher.scheduler.data_steps import advise_accepting, list_returns
from swarmd.errors import PreconditionError
from swarmd.lib.advice import NextStep, merge_steps
from swarmd.model.deployment.project import is_compose, short_name
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import STICKY, is_sticky, move_after
from swarmd.model.spec import ModeKind, ServiceSpec
from swarmd.model.storage.data_labels import old_copy_label
from swarmd.model.storage.databases import find_database_volumes, list_database_directories
from swarmd.model.storage.homes import can_share_home, explain_obstacle, list_local_volumes
from swarmd.model.storage.path_names import name_anonymous_volume
from swarmd.model.storage.protection import NamedVolume, NewHome, has_own_settings
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.storage.written import keeps_anonymous_volume, may_be_bound
from swarmd.model.task import Task
from swarmd.ports import Volume
from swarmd.store.data_location import is_old_copy
from swarmd.store.find import refer_to_node
from swarmd.store.homes import homes_of, is_bound, is_owner
from swarmd.store.view import View
from swarmd.store.volume_records import (
    list_kept_mounts,
    list_kept_names,
    make_home_label,
)
from swarmd.volumes.lookups import name_of
from swarmd.volumes.protection.homes import (
    find_stack,
    group_by_data,
    join_words,
    list_placed_tasks,
    list_services,
)
from swarmd.volumes.slot_folders import list_saved_folders
from swarmd.volumes.states import NodeVolume, State, node_volumes


def _is_plain(volume: NodeVolume) -> bool:
    return volume.driver == "local" and not volume.option_names


def _is_left_out(spec: ServiceSpec) -> bool:
    """Return whether the service is meant to have other data on each node."""
    has_opted_out = spec.labels.get(STICKY) == "no" or bool(move_after(spec.labels))
    return has_opted_out or spec.mode.kind is not ModeKind.REPLICATED


def _list_mount_candidates(directory: str) -> Iterator[str]:
    """Yield the directory and its parents: the paths at which a volume could be mounted to hold it."""
    while directory.strip("/"):
        yield directory
        directory = posixpath.dirname(directory)


def _make_refusal(specs: Sequence[ServiceSpec], reason: str) -> PreconditionError:
    names = join_words(spec.name for spec in specs)
    return PreconditionError(f"{names} cannot be protected: {reason}")


class HomeFinder:
    """Plans the new homes of a stack or a service.  Raises PreconditionError, with the remedy.

    Attributes:
        homes: the new homes.
        lines: sentences that say what the plan will do.
        costs: sentences about its drawbacks.
        gaps: sentences about the data that stays unprotected.
    """

    def __init__(self, view: View, name: str, found: Mapping[NodeID, Sequence[Volume]]) -> None:
        self._view = view
        self._stack = find_stack(view, name)
        self._answering_node_ids = found.keys()
        self._volumes = list(node_volumes(view, found))
        self.homes: list[NewHome] = []
        self.lines: list[str] = []
        self.costs: list[str] = []
        self.gaps: list[str] = []
        for group in group_by_data(view, list_services(view, name)):
            if not any(is_compose(view.spec(service)) for service in group):
                self._plan_group(group)

    def _plan_group(self, group: Sequence[Service]) -> None:
        specs = list(map(self._view.spec, group))
        named = [volume for service in group for volume in self._name_volumes(service)]
        self.gaps += [gap for service in group for gap in self._describe_anonymous(service, named)]
        if not (named or self._has_local_data(specs) or any(map(self._has_folder, group))):
            return
        if all(map(_is_left_out, specs)):
            self.gaps += [
                f"The volumes of {spec.name}: {explain_obstacle(spec)}." for spec in specs
            ]
            return
        if not any(spec.replicas for spec in specs):
            self.gaps += [f"The volumes of {spec.name}, while it is scaled to 0." for spec in specs]
        if self._has_home(specs) and not named:
            return
        for spec in specs:
            if obstacle := explain_obstacle(spec):
                sharing = f"{spec.name} shares a volume, but " if len(specs) > 1 else ""
                raise _make_refusal(specs, sharing + obstacle)
        for service in group:
            self._check_left_data(service)
        home = self._place(sorted(group, key=self._rank), named)
        self.homes.append(home)
        self._describe(home)

    def _check_left_data(self, service: Service) -> None:
        """Raise if the service runs without data that it has left on another node.

        A fail-over or a move to that node would make an old copy of what may be the real data.
        """
        view = self._view
        spec = self._view.spec(service)
        if is_sticky(spec.labels):
            return
        slots = {task.slot for task in view.tasks_of(service.id).values() if task.is_wanted}
        for record in view.slot_volumes().values():
            is_own = record.service == service.name and record.slot in slots
            if is_own and (
                nodes := {copy.node_id for copy in record.left if view.node(copy.node_id)}
            ):
                hosts = self._name_nodes(nodes)
                reason = f"{record.subject} runs without the data that it left on {hosts}"
                raise _make_refusal([spec], reason).with_steps(
                    *merge_steps(list_returns(view, record, record.left)),
                    advise_accepting(record.subject, "go on without it"),
                )

    def _list_names(self, specs: Sequence[ServiceSpec], slot: int, node: Node | None) -> set[str]:
        return {name for spec in specs for name in list_kept_names(self._view, spec, slot, node)}

    def _has_local_data(self, specs: Sequence[ServiceSpec]) -> bool:
        """Return whether the services keep data in plain local volumes, and note the others as gaps.

        A mount does not show whether its volume was created beforehand with a driver or options, as
        for a file server.  So this looks at the volumes that the nodes have reported.
        """
        names = self._list_names(specs, 1, None)
        remote = {
            volume.name
            for volume in self._volumes
            if volume.name in names and not _is_plain(volume)
        }
        if remote and names - remote:
            raise _make_refusal(
                specs,
                f"volume {min(remote)} has a driver or options that its mount does not name, so "
                "swarmd would try to copy it. Name them in the mount too",
            )
        self.gaps += [f"Volume {name}, which has a driver or options." for name in sorted(remote)]
        return not remote and any(map(list_kept_mounts, specs))

    def _has_folder(self, service: Service) -> bool:
        """Return whether the service has written to a host folder that a backup would save."""
        view = self._view
        homes = homes_of(view, make_home_label(view.bound_spec(service), 1))
        return any(list_saved_folders(view, service, 1, node) for node in homes)

    def _has_home(self, specs: Sequence[ServiceSpec]) -> bool:
        owners = {spec.labels.get(SHARED_HOME, "") for spec in specs}
        if owners == {""}:
            return len(specs) == 1 and is_sticky(specs[0].labels) and not can_share_home(specs[0])
        return len(owners) == 1 and is_owner(self._view, owners.pop())

    def _rank(self, service: Service) -> tuple[bool, ...]:
        """Return a sort key that puts first the service that is best suited to own the home."""
        spec = self._view.spec(service)
        return (
            not has_own_settings(spec.labels),
            not is_owner(self._view, spec.name),
            not find_database_volumes(spec),
            not list_kept_mounts(spec),
        )

    def _list_anonymous(self, service: Service) -> Iterator[tuple[NodeVolume, str]]:
        """Yield the anonymous volumes of the service's last tasks, each with the id of its task."""
        tasks = self._view.tasks_of(service.id)
        sources = {mount.source for mount in self._view.spec(service).mounts}
        for volume in self._volumes:
            if volume.target and volume.name not in sources:
                yield from (
                    (volume, task_id) for task_id in volume.tasks.values() if task_id in tasks
                )

    def _name_volumes(self, service: Service) -> Iterator[NamedVolume]:
        """Yield the anonymous volumes that are to get a name.

        Only volumes with a database's files get one.  Other services may rely on getting a new
        volume for each task.
        """
        spec = self._view.spec(service)
        if explain_obstacle(spec) or not can_share_home(spec):
            return
        mounted = {
            posixpath.normpath(mount.target)
            for mount in spec.mounts
            if mount.source or mount.type != "volume"
        }
        anonymous = {
            volume.target: (volume, owner_task_id)
            for volume, owner_task_id in self._list_anonymous(service)
        }
        nodes = {task.node_id for task in list_placed_tasks(self._view, service)}
        present = {volume.name for volume in self._volumes if volume.node_id in nodes}
        named_by_path = {}
        for directory in list_database_directories(spec):
            for path in _list_mount_candidates(directory):
                name = f"{self._stack}_{name_anonymous_volume(short_name(spec), path)}"
                if path in mounted:
                    break
                if path in anonymous or name in present:
                    volume, task_id = anonymous.get(path, (None, ""))
                    named_by_path[path] = NamedVolume(
                        service=spec.name,
                        path=path,
                        name=name,
                        task=task_id,
                        anonymous_name=volume.name if volume else "",
                    )
                    break
        yield from named_by_path.values()

    def _describe_anonymous(self, service: Service, named: Sequence[NamedVolume]) -> Iterator[str]:
        spec = self._view.spec(service)
        named_paths = {volume.path for volume in named if volume.service == service.name}
        anonymous_paths = {volume.target for volume, _ in self._list_anonymous(service)}
        binding = self._view.binding_of(service)
        kept_paths = {mount.target for mount in binding.image_volumes} if binding else set()
        if may_be_bound(spec) and spec.replicas <= 1:  # its first write binds such a volume
            kept_paths |= {path for path in anonymous_paths if keeps_anonymous_volume(spec, path)}
        if not (named or list_kept_mounts(spec) or self._has_folder(service)):
            for path in sorted(kept_paths):
                yield (
                    f"{path} of {service.name}, an anonymous volume. If it keeps data there, mount "
                    "a named volume."
                )
        for path in sorted(anonymous_paths - named_paths - kept_paths):
            yield (
                f"{path} of {service.name}, where each new task starts empty, also one that this "
                "command starts. If it keeps data there, mount a named volume."
            )

    def _place(self, group: Sequence[Service], named: Sequence[NamedVolume]) -> NewHome:
        """Return the group's new home.  Its first service becomes the owner."""
        specs = list(map(self._view.spec, group))
        tasks = [task for service in group for task in list_placed_tasks(self._view, service)]
        nodes = {task.node_id for task in tasks}
        has_slot_volumes = self._list_names(specs, 1, None) != self._list_names(specs, 2, None)
        is_shared = can_share_home(specs[0]) or (len(nodes) == 1 and not has_slot_volumes)
        has_several_services = len(group) > 1
        if has_several_services and any(
            ".Task." in name for spec in specs for name in list_local_volumes(spec)
        ):
            raise _make_refusal(specs, "they share a volume, and have one for each replica too")
        if has_several_services or is_shared:
            # A task that is about to restart may be on its way to an empty volume.
            if self._list_copies(specs, 1) and not any(task.has_process for task in tasks):
                nodes.clear()
            last_tasks = (self._view.task(TaskID(volume.task)) for volume in named)
            nodes |= {task.node_id for task in last_tasks if task}
            places = [self._find_data_node(specs, 1, nodes)]
        else:
            places = self._place_replicas(specs[0], tasks)
        for slot, node in enumerate(places, 1):
            self._check_users(specs, slot, node)
        return NewHome(
            services=[spec.name for spec in specs],
            is_shared=has_several_services or is_shared,
            nodes=[node.id for node in places],
            named_volumes=named,
        )

    def _place_replicas(self, spec: ServiceSpec, tasks: Sequence[Task]) -> list[Node]:
        places = []
        slot_by_volume = dict[tuple[NodeID, str], int]()
        count = max(1, spec.replicas, *(task.slot for task in tasks))
        for slot in range(1, count + 1):
            node = self._find_data_node(
                [spec], slot, {task.node_id for task in tasks if task.slot == slot}
            )
            for name in self._list_names([spec], slot, node):
                if (other_slot := slot_by_volume.setdefault((node.id, name), slot)) != slot:
                    raise _make_refusal(
                        [spec],
                        f"its replicas {other_slot} and {slot} share volume {name} on {name_of(node)}, "
                        "while others have their own. Run one replica on each node, or all on one",
                    )
            places.append(node)
        return places

    def _list_copies(self, specs: Sequence[ServiceSpec], slot: int) -> list[NodeVolume]:
        nodes = self._view.nodes()
        names = {
            node_id: self._list_names(specs, slot, nodes[node_id])
            for node_id in self._answering_node_ids
        }
        copies = (volume for volume in self._volumes if volume.name in names[volume.node_id])
        # A volume's state does not show that it is an old copy while a service without a home could
        # mount it.
        return [
            copy for copy in copies if not is_old_copy(self._view, nodes[copy.node_id], copy.name)
        ]

    def _find_data_node(self, specs: Sequence[ServiceSpec], slot: int, in_use: set[NodeID]) -> Node:
        """Return the node that has the slot's data.

        That is the node of its tasks or its earlier home, or else the only node with its volumes.
        """
        view = self._view
        services = filter(None, (view.service_named(spec.name) for spec in specs))
        bound = [view.bound_spec(service) for service in services if is_bound(view, service, slot)]
        labels = [make_home_label(spec, slot) for spec in bound]
        for loss in filter(None, map(view.losses().get, labels)):
            if not (loss.is_accepted or homes_of(view, loss.id)):
                raise _make_refusal(specs, f"{loss.subject} has lost its data. See `swarmd status`")
        nodes = in_use | {node.id for label in labels for node in homes_of(view, label)}
        if len(nodes) > 1:
            raise _make_refusal(
                specs,
                f"their tasks have different volumes of one name, on {self._name_nodes(nodes)}. "
                "Constrain them to the node with the right data",
            )
        node = view.nodes()[nodes.pop() if nodes else self._find_only_copy(specs, slot)]
        if node.id not in self._answering_node_ids:
            raise _make_refusal(specs, f"{name_of(node)} has the data, and does not answer")
        return node

    def _find_only_copy(self, specs: Sequence[ServiceSpec], slot: int) -> NodeID:
        for node in self._view.nodes().values():
            if node.id not in self._answering_node_ids and not node.status.has_left:
                raise _make_refusal(
                    specs,
                    f"no task runs, and {name_of(node)} may have the data, but does not answer. "
                    "See `swarmd status`",
                )
        copies = self._list_copies(specs, slot)
        nodes = {copy.node_id for copy in copies}
        if not nodes:
            raise _make_refusal(
                specs, "no node has the volumes yet. Try again when a task has started"
            )
        if len(nodes) > 1:
            steps = (self._advise_marking(node_id, copies) for node_id in sorted(nodes))
            raise _make_refusal(
                specs, f"no task runs, and {self._name_nodes(nodes)} each have a volume"
            ).with_steps(*steps)
        return nodes.pop()

    def _advise_marking(self, node_id: NodeID, copies: Sequence[NodeVolume]) -> NextStep:
        node = self._view.nodes()[node_id]
        names = sorted({copy.name for copy in copies if copy.node_id == node_id})
        flags = (word for name in names for word in ("--label-add", f"{old_copy_label(name)}=yes"))
        return NextStep(
            f"mark the data on {name_of(node)} as old",
            ("swarmd", "node", "update", *flags, refer_to_node(self._view, node)),
            "what only that has stays behind",
            loses_data=True,
            needs_administrator=True,
        )

    def _list_users(self, copy: NodeVolume) -> Iterator[str]:
        """Yield the containers that run with the volume, and then the services that are about to."""
        if copy.state is State.IN_USE:
            yield from copy.used_by
        for task in self._view.tasks_on(copy.node_id).values():
            if task.is_wanted and may_run(self._view, task):
                spec = self._view.spec_of(task)
                if copy.name in list_local_volumes(spec):
                    yield spec.name

    def _check_users(self, specs: Sequence[ServiceSpec], slot: int, node: Node) -> None:
        """Raise if another container or service uses the slot's volumes on the node.

        A task with a home would wait for that container, and its volumes could not move.
        """
        service_names = {spec.name for spec in specs}
        for copy in self._list_copies(specs, slot):
            if copy.node_id != node.id:
                continue
            others = [
                user
                for user in self._list_users(copy)
                if user.partition(".")[0] not in service_names
            ]
            if others:
                raise _make_refusal(
                    specs,
                    f"{others[0]} on {name_of(node)} uses volume {copy.name} too, and could not "
                    "follow it. Stop that, or deploy it in the same stack",
                )

    def _name_nodes(self, node_ids: set[NodeID]) -> str:
        return join_words(sorted(name_of(self._view.nodes()[node_id]) for node_id in node_ids))

    def _describe(self, home: NewHome) -> None:
        view = self._view
        specs = [view.spec(item) for item in map(view.service_named, home.services) if item]
        title = join_words(sorted(map(short_name, specs)))
        places = set(map(NodeID, home.nodes))
        if home.is_shared:
            self.lines.append(f"Keep {title} with the data on {self._name_nodes(places)}.")
        else:
            self.lines.append(f"Keep each replica of {title} on the node with its data.")
        present = {volume.name for volume in self._volumes if volume.node_id in places}
        for volume in home.named_volumes:
            what = f"the anonymous volume of {volume.service} at {volume.path}"
            self.lines.append(f"Give {what} the name {volume.name}. That replaces its task.")
            if volume.task and volume.name in present:
                self.costs.append(
                    f"If {volume.name} has files from an earlier time, those count, and {what} is "
                    f"set aside as {volume.name}-before-TIME."
                )
        for slot in range(1, len(home.nodes) + 1):
            for copy in self._list_copies(specs, slot):
                line = (
                    f"{copy.hostname} has a volume {copy.name} too, which may have other data. "
                    "That is not protected."
                )
                if copy.node_id not in places and line not in self.costs:
                    self.costs.append(line)
