"""Decides what becomes of the data of a project that Docker Compose has run on a node.

Moving such a project and its data into the swarm is called a *take-over*.  A mount of one of
Compose's containers is matched with the mount that the project's files give the same service at the
same target.  A *rival* is a node on which the swarm already has a copy of such a mount's data, so
that the user has to choose between that copy and Compose's.  A *slot* is one replica of a
service, and its *home* is the node that has its data.
"""

import posixpath
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from msgspec import structs

from swarmd.compose import api, model
from swarmd.compose.containers import volume_name
from swarmd.compose.data_notes import pins
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.load import Loaded
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.mounts import (
    BIND_KEY,
    find_uses,
    name_data_directory,
)
from swarmd.compose.project.trees import find_roots
from swarmd.errors import PreconditionError
from swarmd.lib.advice import NextStep, chain_steps
from swarmd.lib.printable import one_line
from swarmd.model.settings import home_label, is_sticky
from swarmd.model.storage.folders import (
    FILE_SUFFIX,
    SUBPATH_ENGINE,
    is_folder_volume,
    lacks_subpaths,
)
from swarmd.model.storage.path_names import name_anonymous_volume
from swarmd.model.storage.places import Assumption
from swarmd.model.storage.take_over import Copy, Installation
from swarmd.model.storage.volumes import expand_slot, home_slot
from swarmd.model.storage.writers import advise_stopping_compose, describe_source, is_within
from swarmd.ports.compose import ComposeContainer, ComposeMount


def _list_live_copies(swarm: Swarm, volume: str) -> set[str]:
    """Return the nodes whose copy of the volume is not known to be old."""
    listed = {copy["NodeID"] for copy in swarm.copies(volume) if copy["State"] != "old copy"}
    return {*listed, *swarm.find_current(volume)} - swarm.places.find_old_copies(volume)


class Use(NamedTuple):
    """One mount of one container."""

    container: ComposeContainer
    slot: int
    mount: ComposeMount

    @property
    def has_data(self) -> bool:
        """Whether the container may have written something there."""
        is_volume = not self.mount.source.startswith("/")
        is_unreadable_volume = is_volume and self.mount.content == "other"
        return self.mount.is_writable and (
            is_unreadable_volume or self.mount.content in ("files", "file")
        )

    @property
    def title(self) -> str:
        """The mount's data as messages name it."""
        if self.mount.is_in_container:
            return f"the data at {self.mount.target} in container {self.container.name}"
        if self.mount.is_anonymous:
            return f"the anonymous volume at {self.mount.target} of {self.container.name}"
        return describe_source(self.mount.source)


@dataclass(frozen=True, slots=True)
class Origin:
    """A project's installation under Compose, and its node.  The checks raise PreconditionError."""

    stack: str
    node_id: str
    host: str
    installation: Installation

    def list_replicas(self, service: str) -> list[ComposeContainer]:
        """Return a service's containers, in the order of their slots."""
        replicas = (
            replica
            for replica in self.installation.containers
            if replica.service == service and not replica.is_one_off
        )
        return sorted(replicas, key=lambda container: container.number)

    def list_uses(self, services: Collection[str]) -> Iterator[Use]:
        """Yield the mounts of these services' containers."""
        for service in sorted(services):
            for slot, container in enumerate(self.list_replicas(service), 1):
                yield from (Use(container, slot, mount) for mount in container.mounts)

    def refuse(self, text: str) -> PreconditionError:
        """Return the error that refuses the take-over for this reason."""
        return PreconditionError(one_line(f"{self.stack} on {self.host} is not taken over: {text}"))

    def name_volume(self, loaded: Loaded, use: Use, roots: Mapping[str, str] | None = None) -> str:
        """Return the volume that the files put in the place of a container's mount, or "" if none.

        A caller that has the result of `find_roots` can pass it as `roots`, to save time.
        """
        file_mount = _find_mount_in_files(loaded, use)
        source = file_mount.get("source", "")
        path = posixpath.normpath(source)
        if roots is None:
            roots = find_roots(loaded)
        if root := roots.get(path):
            name = name_data_directory(loaded.folder, root)
            if use.mount.content == "file" and root == path:
                name += FILE_SUFFIX
            return "" if file_mount.get("read_only") else f"{self.stack}_{name}"
        if source and file_mount.get("type") == "volume":
            return volume_name(self.stack, source, loaded.model["volumes"].get(source, {}))
        if use.mount.is_anonymous and file_mount.get("type", "volume") == "volume":
            return f"{self.stack}_{name_anonymous_volume(use.container.service, use.mount.target)}"
        return ""

    def name_volumes(self, loaded: Loaded) -> set[str]:
        """Return the volumes that take the place of all writable mounts."""
        uses = self.list_uses(loaded.model["services"])
        roots = find_roots(loaded)
        names = {self.name_volume(loaded, use, roots) for use in uses if use.mount.is_writable}
        return names - {""}

    def apply_read_only(self, loaded: Loaded) -> Origin:
        """Return the installation with those mounts read-only that have `:ro` in the files.

        With `:ro`, the files say that a path holds nothing that the container wrote.
        """
        read_only = {
            (use.name, posixpath.normpath(use.mount.get("target", "")))
            for uses in find_uses(loaded).values()
            for use in uses
            if use.mount.get("read_only")
        }
        containers = []
        for container in self.installation.containers:
            mounts = tuple(
                structs.replace(mount, is_writable=False)
                if (container.service, mount.target) in read_only
                else mount
                for mount in container.mounts
            )
            containers.append(structs.replace(container, mounts=mounts))
        return replace(
            self, installation=structs.replace(self.installation, containers=tuple(containers))
        )

    def find_left_behind(self, loaded: Loaded, swarm: Swarm, names: Collection[str]) -> list[str]:
        """Return the data that these services would start without, unless they are taken over."""
        uses = (use for use in self.list_uses(names) if use.has_data)
        roots = find_roots(loaded)
        pairs = ((use, self.name_volume(loaded, use, roots)) for use in uses)
        return sorted(
            {use.title for use, name in pairs if name and self._is_missing(use, name, swarm)}
        )

    def _is_missing(self, use: Use, volume: str, swarm: Swarm) -> bool:
        if volume == use.mount.source or any(swarm.users(volume)):
            return not swarm.has_volume(volume)
        return not (swarm.has_volume(volume) and _list_live_copies(swarm, volume))

    def find_rivals(self, use: Use, volume: str, swarm: Swarm) -> set[str]:
        """Return the nodes on which the swarm has gone on with another copy of a mount's data."""
        if volume != use.mount.source:
            return _list_live_copies(swarm, volume)
        current = swarm.find_current(volume)
        return set() if self.node_id in current else set(current)

    def find_diverged(self, loaded: Loaded, swarm: Swarm, names: Collection[str]) -> list[str]:
        """Return the data of these services of which the swarm has a copy of its own."""
        uses = (use for use in self.list_uses(names) if use.has_data)
        roots = find_roots(loaded)
        return sorted(
            {
                use.title
                for use in uses
                if self.find_rivals(use, self.name_volume(loaded, use, roots), swarm)
            }
        )

    def has_rivals(self, loaded: Loaded, swarm: Swarm) -> bool:
        """Return whether the swarm already has its own copy of the data of any of the mounts."""
        roots = find_roots(loaded)
        return any(
            self.find_rivals(use, self.name_volume(loaded, use, roots), swarm)
            for use in self.list_uses(loaded.model["services"])
        )

    def advise_choosing_swarm(self, swarm: Swarm, left_behind: Sequence[str] = ()) -> NextStep:
        """Return the step that skips the take-over, and so gives up what Compose has written."""
        stop = advise_stopping_compose(self.stack, self.host)
        loss = "what Compose has written stays behind"
        if left_behind:
            loss += f", and the swarm has no copy of {' and '.join(left_behind)}"
        return chain_steps(
            stop._replace(purpose="go on with the swarm's data, stop Compose for good"),
            swarm.advise_ignoring(self.node_id, "deploy without a take-over", loss),
        )

    def check_containers(self, loaded: Loaded) -> None:
        """Refuse the take-over if a container would stop or lose data, and no task replaces it."""
        services = loaded.model["services"]
        taken_over_sources = {use.mount.source for use in self.list_uses(services)}
        for container in self.installation.containers:
            name = container.name
            service = container.service
            if container.is_one_off:
                if container.is_running:
                    raise self.refuse(f"the one-off container {name} still runs: wait for its end")
            elif service in services:
                if container.image_id != self.list_replicas(service)[0].image_id:
                    raise self.refuse(
                        f"the replicas of {service} run different images: complete their update "
                        "under Compose first"
                    )
            elif service in loaded.left_out:
                data_sources = {
                    use.mount.source for use in self.list_uses([service]) if use.has_data
                }
                if container.is_running or data_sources - taken_over_sources:
                    raise self.refuse(f"{name} belongs to a profile: add that with --profile")
            elif container.is_running:
                raise self.refuse(
                    f"{name} runs, and the files have no service {service}: give all of the "
                    "project's files with --file, or stop that container"
                )

    def check_uploads(self, loaded: Loaded, has_content: Callable[[str], bool]) -> None:
        """Refuse a read-only path that has content on the host, and none on the client."""
        for use in self.list_uses(loaded.model["services"]):
            file_mount = _find_mount_in_files(loaded, use)
            has_files_on_host = use.mount.content in ("files", "file")
            is_upload = _is_of_project(loaded, file_mount) and has_files_on_host
            is_copied = use.mount.is_writable or any(
                other.has_data and is_within(use.mount.source, other.mount.source)
                for other in self.list_uses(loaded.model["services"])
            )
            if is_upload and not is_copied and not has_content(file_mount["source"]):
                raise self.refuse(
                    f"{use.container.service} reads {use.mount.source}, and {file_mount['source']} is "
                    "missing or empty here: copy it to this machine, or run this command on the host"
                )

    def assume_taken_over(self, loaded: Loaded, swarm: Swarm) -> Swarm:
        """Return the swarm as it will be once Compose has stopped, and this node has the data."""
        uses = list(self.list_uses(loaded.model["services"]))
        names = self.name_volumes(loaded)
        homes = {home_label(name_in(self.stack, use.container.service), use.slot) for use in uses}
        assumption = Assumption(
            node_id=self.node_id,
            homes=tuple(sorted(homes)),
            created=tuple(sorted(names - {use.mount.source for use in uses})),
            claimed=tuple(sorted(names)),
        )
        assumed = swarm.assume([assumption])
        listed = assumed.volumes().copy()
        listed["Writers"] = {
            **listed.get("Writers", {}),
            self.node_id: self._list_foreign_writers(swarm),
        }
        return replace(assumed, volumes=lambda: listed)

    def _list_foreign_writers(self, swarm: Swarm) -> list[api.Writer]:
        """Return the node's containers with writable mounts, except those of this project."""
        project_containers = {container.name for container in self.installation.containers}
        writers = swarm.volumes().get("Writers", {}).get(self.node_id, ())
        return [writer for writer in writers if writer["Name"] not in project_containers]

    def _pair_mounts(
        self, services: Mapping[str, api.ServiceSpec]
    ) -> Iterator[tuple[Use, api.ServiceSpec, api.Mount]]:
        """Yield each container's mount, its service's spec, and the mount that replaces it, if any."""
        for name, spec in services.items():
            mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
            by_target = {posixpath.normpath(mount["Target"]): mount for mount in mounts}
            for use in self.list_uses([name.removeprefix(f"{self.stack}_")]):
                yield use, spec, by_target.get(use.mount.target, {})

    def plan_homes(self, services: Mapping[str, api.ServiceSpec]) -> dict[tuple[str, int], str]:
        """Return the slots that get this node as their home, each with the node's id."""
        homes = {}
        this_node = {"node.id": self.node_id, "node.hostname": self.host.lower()}
        for use, spec, _ in self._pair_mounts(services):
            if use.has_data and use.mount.content != "other":
                for (key, value), constraint in pins(spec).items():
                    pins_to_other_node = key in this_node and this_node[key] != value
                    if pins_to_other_node:
                        raise self.refuse(
                            f"{constraint} would part {use.container.service} from its data: leave that out, "
                            "and move the service afterwards"
                        )
            if is_sticky(spec["Labels"]):
                homes[home_slot(spec["Labels"], spec["Name"], use.slot)] = self.node_id
        return homes

    def plan_copies(
        self, services: Mapping[str, api.ServiceSpec], swarm: Swarm
    ) -> list[tuple[Use, Copy]]:
        """Return one copy for each volume that gets data.  Refuse data that would have no place."""
        pairs = list(self._pair_mounts(services))
        copies: dict[str, tuple[Use, Copy]] = {}
        # The sources whose data a task will see.  At first, these are the ones that stay in place.
        placed = {
            use.mount.source
            for use, _, new_mount in pairs
            if posixpath.normpath(new_mount.get("Source", "")) == use.mount.source
        }
        # Sorted by source, an outer folder comes before the paths in it.  So each volume is copied
        # from its outermost mount.
        for use, spec, new_mount in sorted(pairs, key=lambda pair: pair[0].mount.source):
            if (copy := _make_copy(use, new_mount)) is None:
                continue
            outermost_use, _ = copies.setdefault(copy.volume, (use, copy))
            subpath = new_mount.get("VolumeOptions", {}).get("Subpath", "")
            is_whole = outermost_use.mount.content == "file" or copy.volume == use.mount.source
            visible_source = posixpath.join(
                outermost_use.mount.source, "" if is_whole else subpath
            ).rstrip("/")
            replicas = spec["Mode"].get("Replicated", {}).get("Replicas", 1)
            if visible_source == use.mount.source and use.slot <= max(replicas, 1):
                placed.add(visible_source)
            elif outermost_use is use:
                self._check_outermost(use, copy, subpath)
                del copies[copy.volume]
        for use, spec, new_mount in pairs:
            self._check_readable(use.mount, new_mount)
            is_in_copy = not new_mount and any(
                is_within(use.mount.source, outer.mount.source) for outer, _ in copies.values()
            )
            if use.has_data and use.mount.source not in placed and not is_in_copy:
                raise self.refuse(f"no task would have {use.title}: {self._advise(use, spec)}")
        for use, copy in copies.values():
            self._check_copy(use, copy, swarm)
        return list(copies.values())

    def _check_outermost(self, use: Use, copy: Copy, subpath: str) -> None:
        """Refuse data that belongs at a subpath of a folder's volume, which nothing would fill.

        That volume is copied from a container's writable mount of the whole folder.  This is called
        when no container has such a mount.
        """
        if subpath and is_folder_volume(copy.volume) and not copy.volume.endswith(FILE_SUFFIX):
            target = use.mount.target
            raise self.refuse(
                f"{use.title} at {target} of {use.container.service} lies in a mounted folder that "
                f"no container writes to, so that is not copied: list that folder in {BIND_KEY}"
            )

    def _check_readable(self, mount: ComposeMount, new_mount: api.Mount) -> None:
        """Refuse a writable path that the node cannot read, if a volume is to replace it.

        This happens if a folder was moved while the container ran.  The container still sees the
        folder, but the engine reports its former path.
        """
        is_unreadable_path = mount.content == "other" and mount.source.startswith("/")
        if is_unreadable_path and mount.is_writable and new_mount.get("Type") == "volume":
            raise self.refuse(
                f"{mount.source} cannot be copied, so {mount.target} would start empty. If it was "
                "moved or deleted, put it back. If it is a socket or below /var/lib/docker, mount "
                "it by its absolute path, from outside the project"
            )

    def _advise(self, use: Use, spec: api.ServiceSpec) -> str:
        service = use.container.service
        count = len(self.list_replicas(use.container.service))
        if spec["Mode"].get("Replicated", {}).get("Replicas", count) < use.slot:
            return f"add --scale {service}={count}"
        if use.mount.content == "other":
            return f"mount it at {use.mount.target} of {service}, as before"
        if use.mount.source.startswith("/"):
            return f"mount that absolute path at {use.mount.target} of {service}. If it is only read, add :ro"
        return f"give {service} a new, writable named volume at {use.mount.target}, which gets the data"

    def _check_copy(self, use: Use, copy: Copy, swarm: Swarm) -> None:
        engine = swarm.nodes[self.node_id].get("Description", {}).get("Engine", {})
        if copy.file_name and lacks_subpaths(engine.get("EngineVersion", "")):
            raise self.refuse(
                f"the writable file {use.title} needs Engine {SUBPATH_ENGINE}: upgrade that. If the "
                "file is only read, add :ro"
            )
        for writer in self._list_foreign_writers(swarm):
            is_shared = any(is_within(source, use.mount.source) for source in writer["Sources"])
            if is_shared and writer["IsRunning"]:
                raise self.refuse(
                    f"container {writer['Name']} writes to {use.title} too, and would not follow the "
                    "data: stop it first"
                )

    def plan_networks(self, needed: Collection[str]) -> list[str]:
        """Return Compose's networks that have to go, because the stack needs their names."""
        names = sorted(self.installation.networks.keys() & needed)
        for name in names:
            if members := self.installation.networks[name]:
                member = members[0]
                raise self.refuse(
                    f"network {name} is replaced, and {member} would lose it: if it can do without, "
                    f"run `docker network disconnect {name} {member}` there"
                )
        return names


def _find_mount_in_files(loaded: Loaded, use: Use) -> model.Mount:
    for mount in loaded.model["services"][use.container.service].get("volumes", ()):
        if posixpath.normpath(mount.get("target", "")) == use.mount.target:
            return mount
    return {}


def _is_of_project(loaded: Loaded, mount: model.Mount) -> bool:
    return posixpath.normpath(mount.get("source", "")) in find_uses(loaded)


def _make_copy(use: Use, new_mount: api.Mount) -> Copy | None:
    """Return the request to copy a container's mount into the volume of `new_mount`, or None."""
    options = new_mount.get("VolumeOptions", {})
    is_file = use.mount.content == "file"
    name = expand_slot(new_mount.get("Source", ""), use.slot)
    driver = options.get("DriverConfig", {})
    is_plain = driver.get("Name", "") in ("", "local") and not driver.get("Options")
    if new_mount.get("Type") != "volume" or not name or "{{" in name or not is_plain:
        return None
    if use.mount.content == "other" or not use.mount.is_writable:
        return None
    if is_file and not options.get("Subpath"):
        return None
    return Copy(
        container=use.container.id,
        target=use.mount.target,
        volume=name,
        labels=options.get("Labels", {}),
        file_name=options["Subpath"] if is_file else "",
    )
