"""Recreates and starts Compose's containers when a project is handed back to Compose.

A *take-over* has moved a Compose project into the swarm, and a *hand-back* returns it.  The *site*
is what Compose would start from on this node: its containers, their networks and the places that
they mount.  The take-over's `Journal` has recorded the containers, so those that were removed since
can be created again.
"""

import asyncio
import contextlib
import hashlib
from collections.abc import Collection, Mapping, Sequence
from itertools import chain

from msgspec.structs import replace

from swarmd.engine.compose import build_replacement_request, list_variables
from swarmd.errors import PreconditionError, ProgramError
from swarmd.model.names import PREDEFINED_NETWORKS
from swarmd.model.storage.handover import Site, Taken, hash_variable, needs_replacement
from swarmd.model.storage.writers import is_system_path, is_within
from swarmd.ports.bundle import Ports
from swarmd.ports.compose import ComposeContainer, ComposeMount
from swarmd.volumes.take_over._journal import Journal
from swarmd.volumes.take_over.installation import LocalInstallation, group_by_start_order

#: The leader waits only a little longer for the whole answer.
_SEARCH_TIMEOUT_S = 5.0


def _name_volume(mount: ComposeMount) -> str:
    """Return the name of the volume for a mount.

    Data that Compose kept in a container's own file system (`is_in_container`) gets an anonymous
    volume, so that the hand-back can replace its files.
    """
    if mount.is_in_container:
        return hashlib.sha256(mount.source.encode()).hexdigest()
    return mount.source


class LocalSite:
    """A project's containers on this node, with the journal of its take-over.

    Its methods raise SwarmError or OSError.
    """

    def __init__(self, ports: Ports, project: str, journal: Journal) -> None:
        self._ports = ports
        self._engine = ports.engine
        self._project = project
        self._local = LocalInstallation(ports, project)
        self._journal = journal

    async def _list_containers(self) -> tuple[list[ComposeContainer], list[ComposeContainer]]:
        """Return the existing containers, and the recorded ones that are gone without a successor."""
        present = list(await self._engine.list_compose_containers(self._project))
        present = [
            container for container in present if container.is_running or not container.is_one_off
        ]
        originals = [self._journal.find_original(container) for container in present]
        if not all(originals):
            return present, []
        gone = [
            replace(container, is_running=False, started_at="0")
            for container in self._journal.containers
            if container not in originals and container.request
            if self._journal.was_taken(container)
        ]
        return present, gone

    async def describe(self) -> Site:
        """Return the facts from which the leader plans a hand-back."""
        present, gone = await self._list_containers()
        if not (containers := [*present, *gone]):
            return Site()
        described = [await self._local.describe_container(container) for container in containers]
        problems = [
            f"container {container.name} and its image were removed"
            for container in described[len(present) :]
            if not container.image_id
        ]
        missing = await self._find_missing_networks(containers)
        problems += (
            f"network {name} is gone" for name in missing if name not in self._journal.networks
        )
        mounts = [mount for container in containers for mount in container.mounts]
        return Site(
            containers=tuple(described),
            destinations={mount.source: await self._find_destination(mount) for mount in mounts},
            taken=self._list_taken(),
            has_run_again=self._journal.has_compose_run(present),
            changed=await self._find_changes(),
            variables={
                container.name: frozenset(map(hash_variable, list_variables(container)))
                for container in containers
                if container.request
            },
            networks=tuple(missing),
            is_origin=bool(self._journal.containers),
            problem=next(iter(problems), ""),
        )

    async def _find_changes(self) -> dict[str, str]:
        """Return a file that has changed since the take-over, for each copied path that has one.

        A path that cannot be searched, or not in time, counts as changed.
        """
        paths = self._journal.paths.values()
        files = self._ports.volume_files
        changed = {path: path for path in paths}
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_SEARCH_TIMEOUT_S):
                for path in paths:
                    with contextlib.suppress(ProgramError):
                        changed[path] = await files.find_newer(path, self._journal.stopped_at)
        return {path: file for path, file in changed.items() if file}

    async def _find_missing_networks(self, containers: Sequence[ComposeContainer]) -> list[str]:
        names = sorted({name for container in containers for name in container.endpoints})
        return [name for name in names if not await self._engine.inspect_network(name)]

    async def _find_destination(self, mount: ComposeMount) -> str:
        """Return the path or volume that a mount leads to.

        Returns "" for a system path, and for a volume with a driver or options.
        """
        if mount.source.startswith("/"):
            path = await self._ports.volume_files.resolve(mount.source) or mount.source
            return "" if is_system_path(mount.source) or is_system_path(path) else path
        name = _name_volume(mount)
        volume = await self._engine.inspect_volume(name)
        return "" if volume and (volume.driver != "local" or volume.options) else name

    def _list_taken(self) -> dict[str, Taken]:
        journal = self._journal
        taken = {}
        mounts = {
            (container.id, mount.target): mount
            for container in journal.containers
            for mount in container.mounts
        }
        for copy in journal.order.copies:
            mount = mounts[copy.container, copy.target]
            destination = journal.paths.get(mount.source) or _name_volume(mount)
            taken[mount.source] = Taken(
                destination=destination, volume=copy.volume, file_name=copy.file_name
            )
        return taken

    async def check_ready(self, destinations: set[str]) -> None:
        """Raise unless the containers are stopped, and their mounts lead to these destinations."""
        reached_destinations = set()
        for container in await self._engine.list_compose_containers(self._project):
            if container.is_running:
                raise PreconditionError(f"something has started {container.name}: stop it")
            reached_destinations |= {
                await self._find_destination(mount) for mount in container.mounts
            }
        if unreached := destinations - reached_destinations:
            destination = min(unreached)
            raise PreconditionError(f"no container of Compose leads to {destination} any more")

    async def check_links(self, folders: Collection[str]) -> None:
        """Raise if a link in the returned folders leads a mount out of them.

        The engine would follow such a link.
        """
        containers = await self._engine.list_compose_containers(self._project)
        sources = {
            mount.source
            for container in containers
            for mount in container.mounts
            if mount.source.startswith("/")
        }
        paths = {source: await self._ports.volume_files.resolve(source) for source in sources}
        for source, path in sorted(paths.items()):
            is_inner = any(is_within(source, outer) for outer in sources if paths[outer] in folders)
            if is_inner and path and not any(is_within(path, folder) for folder in folders):
                raise PreconditionError(
                    f"in the swarm's data, {source} is a link to {path}: remove that link"
                )

    async def create_containers(self, hostnames: Mapping[str, str]) -> None:
        """Create the containers that are gone, and replace those that lack their host name or a volume."""
        present, gone = await self._list_containers()
        containers = [*present, *gone]
        names = {container.id: container.name for container in containers}
        replaced_ids = set[str]()
        # `network_mode` and the like name a partner by its id.  Compose makes that a dependency.
        for container in chain.from_iterable(group_by_start_order(containers)):
            has_lost_partner = any(replaced_id in container.request for replaced_id in replaced_ids)
            if container in gone or has_lost_partner or needs_replacement(container, hostnames):
                replacement = replace(
                    container, hostname=hostnames.get(container.name, container.hostname)
                )
                await self._replace(replacement, names, is_present=container not in gone)
                replaced_ids.add(container.id)

    async def _replace(
        self, container: ComposeContainer, names: Mapping[str, str], *, is_present: bool
    ) -> None:
        if container.is_running:
            raise PreconditionError(f"something has started {container.name}: stop it")
        if (image := await self._engine.find_image_of(container)) is None:
            raise PreconditionError(f"the image of {container.name} was removed: pull or build it")
        tagged = await self._engine.inspect_image(container.image)
        original = self._journal.find_original(container) or container
        volumes = {
            mount.target: _name_volume(mount) for mount in container.mounts if mount.is_anonymous
        }
        replacement = replace(
            container,
            image=container.image if tagged and tagged.id == image.id else image.id,
            replaces=original.id,
            restart_policy=original.restart_policy,
        )
        request = build_replacement_request(replacement, volumes, names)
        if is_present:
            await self._save_stores(container)
            await self._engine.remove_container(container.id, keeps_volumes=True)
        created = await self._engine.create_container(container.name, request)
        for network in sorted(
            container.endpoints.keys() - self._journal.networks.keys() - set(PREDEFINED_NETWORKS)
        ):
            endpoint = container.endpoints[network].replace(container.id, created)
            await self._engine.connect_network(network, endpoint.encode())

    async def _save_stores(self, container: ComposeContainer) -> None:
        """Copy the data in the container's own file system into volumes, before it is removed."""
        for mount in container.mounts:
            if mount.is_in_container:
                # An interrupted attempt may have left this volume.
                await self._engine.remove_volume(_name_volume(mount))
                volume = await self._engine.create_volume(_name_volume(mount), {})
                archive = self._engine.export_directory(container.id, mount.target)
                async with contextlib.aclosing(archive):
                    await self._ports.volume_files.unpack(volume.path, archive)

    async def start(self, hostnames: Mapping[str, str]) -> None:
        """Restore networks and restart policies, and start what ran before the take-over."""
        present, gone = await self._list_containers()
        if gone:  # a prune has removed them
            await self.create_containers(hostnames)
            present, _ = await self._list_containers()
        if not present:
            raise PreconditionError("its containers were removed")
        containers = [self._get_desired_state(container) for container in present]
        used = {name for container in containers for name in container.endpoints}
        networks = {name: body for name, body in self._journal.networks.items() if name in used}
        await self._local.restore(containers, networks)
        await self._local.release_volumes()

    def _get_desired_state(self, container: ComposeContainer) -> ComposeContainer:
        """Return the container as it should be after the hand-back."""
        journal = self._journal
        if (original := journal.find_original(container)) is None:
            return replace(container, is_running=True)
        was_down = not any(other.is_running for other in journal.containers)
        return replace(
            original,
            id=container.id,
            is_running=original.is_running or (was_down and journal.was_taken(original)),
            endpoints={
                name: endpoint.replace(original.id, container.id)
                for name, endpoint in original.endpoints.items()
            },
        )
