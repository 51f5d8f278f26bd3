"""Lists, stops and restores the containers and networks of one project of Docker Compose.

A *take-over* moves a running Compose project into the swarm.  The project's *installation* is the
set of containers and networks that Compose has created for it on this node.  The node stops these
containers for the take-over, and starts them again if the take-over fails or the project is handed
back to Compose.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from swarmd.engine.bridges import find_bridges
from swarmd.engine.compose import build_holder_request, build_network_request, drop_subnets
from swarmd.errors import EngineError, PreconditionError, SwarmError
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.take_over import Installation
from swarmd.model.storage.writers import COMPOSE_PROJECT_LABEL, is_system_path
from swarmd.ports import Container, Seconds
from swarmd.ports.bundle import Ports
from swarmd.ports.compose import ComposeContainer, ComposeMount, Writes

log = logging.getLogger(__name__)

#: The timeout for all containers of a project together.  A manager waits only a little longer for
#: the whole answer.
_WRITES_TIMEOUT_S: Seconds = 8.0
_DEPENDENCY_TIMEOUT_S: Seconds = 120.0
_POLL_INTERVAL_S: Seconds = 0.25


async def find_path(ports: Ports, mount: ComposeMount) -> str:
    """Return the directory or file with a mount's data, or "" if none can be copied."""
    if mount.source.startswith("/"):
        path = await ports.volume_files.resolve(mount.source)
        return "" if is_system_path(mount.source) or is_system_path(path) else path
    volume = await ports.engine.inspect_volume(mount.source)
    return volume.path if volume and volume.driver == "local" and not volume.options else ""


def group_by_start_order(containers: Sequence[ComposeContainer]) -> list[list[ComposeContainer]]:
    """Group containers so that each group depends only on earlier ones.  A cycle is one group."""
    groups = []
    remaining = list(containers)
    while remaining:
        waiting = {container.service for container in remaining}
        ready = [container for container in remaining if waiting.isdisjoint(container.depends_on)]
        groups.append(ready or remaining)
        remaining = [container for container in remaining if container not in groups[-1]]
    return groups


class LocalInstallation:
    """A Compose project on this node.  Methods are idempotent, and raise SwarmError or OSError."""

    def __init__(self, ports: Ports, project: str) -> None:
        self._ports = ports
        self._engine = ports.engine
        self._project = project
        self._holder = f"swarmd-holds-{project}"

    async def describe(self) -> Installation:
        """Describe the project's containers and networks, from which a client plans."""
        containers = await self._engine.list_compose_containers(self._project)
        if not containers:
            return Installation()
        networks = {}
        project_ids = {container.id for container in containers}
        names = (name for container in containers for name in container.endpoints)
        bridges = await find_bridges(self._engine, names)
        for name in sorted({*await self._list_networks(), *bridges}):
            members = await self._engine.list_members([name], TASK_ID_LABEL)
            others = [
                await self._engine.inspect_container(container_id)
                for container_id in members.keys() - project_ids
            ]
            networks[name] = tuple(sorted(other.name for other in others if other))
        described = [await self.describe_container(container) for container in containers]
        return Installation(containers=tuple(described), networks=networks, bridges=bridges)

    async def add_writes(self, installation: Installation) -> Installation:
        """Add what each container has written outside its mounts, if the engine tells it in time."""
        containers = list(installation.containers)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_WRITES_TIMEOUT_S):
                for index, container in enumerate(containers):
                    try:
                        writes = await self._engine.inspect_writes(container)
                    except EngineError as error:
                        writes = Writes(error=error.message)
                    containers[index] = replace(container, writes=writes)
        return replace(installation, containers=tuple(containers))

    async def describe_container(self, container: ComposeContainer) -> ComposeContainer:
        """Return the container with its image and its mounts' content, without node-local details."""
        image = await self._engine.find_image_of(container)
        return replace(
            container,
            image_id=image.id if image else "",
            repo_digests=image.repo_digests if image else (),
            mounts=tuple([await self._describe_mount(mount) for mount in container.mounts]),
            # These two fields hold the engine API requests that connect the container to each
            # network, and that create it.  They are blanked, because only this node needs them.
            endpoints=dict.fromkeys(container.endpoints, ""),
            request="",
        )

    async def _describe_mount(self, mount: ComposeMount) -> ComposeMount:
        if mount.is_in_container or not (path := await find_path(self._ports, mount)):
            return mount
        has_files = await self._ports.volume_files.has_files(path)
        if has_files is None:  # the path is no directory, so the mount is a single file
            return replace(mount, content="file")
        return replace(mount, content="files" if has_files else "empty")

    async def list_containers(self, expected_ids: Collection[str]) -> tuple[ComposeContainer, ...]:
        """List the containers, and raise if Compose has added, replaced or removed one."""
        containers = await self._engine.list_compose_containers(self._project)
        if not containers or {container.id for container in containers} != set(expected_ids):
            raise PreconditionError("Compose's containers have changed meanwhile: try again")
        return tuple(containers)

    async def list_tasks(self) -> list[Container]:
        """Return this node's task containers of the stack that has the project's name."""
        ids = await self._engine.list_containers(f"{NAMESPACE_LABEL}={self._project}")
        return [
            container
            for container_id in ids
            if (container := await self._engine.inspect_container(container_id))
        ]

    async def _list_networks(self) -> dict[str, str]:
        networks = await self._engine.list_networks(f"{COMPOSE_PROJECT_LABEL}={self._project}")
        return {network.name: network.id for network in networks}

    async def export_networks(self, names: Collection[str]) -> dict[str, bytes]:
        """Return, for each named network of the project, the request that recreates it."""
        return {
            name: build_network_request(inspected)
            for name, network_id in (await self._list_networks()).items()
            if name in names and (inspected := await self._engine.inspect_network(network_id))
        }

    async def remove_networks(self, names: Collection[str]) -> None:
        """Remove the project's networks with these names, so that the stack can use them."""
        for name, network_id in (await self._list_networks()).items():
            if name in names:
                await self._engine.remove_network(network_id)

    async def stop(self, containers: Sequence[ComposeContainer]) -> None:
        """Stop the containers as Compose does, and keep an engine restart from reviving them."""
        for container in containers:
            await self._engine.set_restart_policy(container.id, "no", 0)
        for group in reversed(group_by_start_order(containers)):
            stops = (self._engine.stop_container(container.id) for container in group)
            if errors := await _gather_errors(stops):
                raise errors[0]

    async def restore(
        self, containers: Sequence[ComposeContainer], networks: Mapping[str, bytes]
    ) -> None:
        """Bring back the networks, the restart policies, and the containers that ran."""
        for name in sorted(networks.keys() - (await self._list_networks()).keys()):
            await self._create_network(networks[name])
        network_ids = await self._list_networks()
        current = {
            existing.id: existing
            for existing in await self._engine.list_compose_containers(self._project)
        }

        async def restore_container(container: ComposeContainer) -> None:
            await self._engine.set_restart_policy(container.id, *container.restart_policy)
            if current[container.id].is_running:
                return
            for name in sorted(networks.keys() & container.endpoints.keys()):
                request = container.endpoints[name].encode()
                await self._engine.connect_network(network_ids[name], request)
            if container.is_running:
                await self._await_dependencies(container, current.values())
                await self._engine.start_container(container.id)

        errors = []
        for group in group_by_start_order(
            [existing for existing in containers if existing.id in current]
        ):
            errors += await _gather_errors(map(restore_container, group))
        if errors:
            raise errors[0]

    async def _create_network(self, request: bytes) -> None:
        """Create a network.

        If another network has taken its subnet meanwhile, the engine chooses a new subnet.
        """
        try:
            await self._engine.create_network(request)
        except EngineError as error:
            if "overlap" not in error.message:
                raise
            log.warning("a network of Compose gets another subnet", extra={"stack": self._project})
            await self._engine.create_network(drop_subnets(request))

    async def _await_dependencies(
        self, container: ComposeContainer, others: Iterable[ComposeContainer]
    ) -> None:
        """Wait until each condition of the container's `depends_on` has been met or has failed."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_DEPENDENCY_TIMEOUT_S):
                for other in others:
                    condition = container.conditions.get(other.service)
                    while condition:
                        dependency = await self._engine.inspect_container(other.id)
                        if not _is_awaited(dependency, condition):
                            break
                        await asyncio.sleep(_POLL_INTERVAL_S)

    async def hold_volumes(self, image_id: str, volumes: Collection[str]) -> None:
        """Create a placeholder container that mounts these volumes.

        It keeps `docker compose down --volumes` from deleting them while no task mounts them.
        """
        await self.release_volumes()
        if volumes:
            request = build_holder_request(image_id, volumes)
            await self._engine.create_container(self._holder, request)

    async def release_volumes(self) -> None:
        """Remove the placeholder container that `hold_volumes` created."""
        await self._engine.remove_container(self._holder)


def _is_awaited(dependency: Container | None, condition: str) -> bool:
    if dependency is None or dependency.status != "running":
        return False
    is_starting = condition == "service_healthy" and dependency.health == "starting"
    return is_starting or condition == "service_completed_successfully"


async def _gather_errors(calls: Iterable[Awaitable[None]]) -> list[Exception]:
    """Run all calls to their end, and return their errors.

    No call is cancelled, because the engine goes on with a stop whose caller has left.
    """
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(capture_error(call)) for call in calls]
    return [error for task in tasks if (error := task.result())]


async def capture_error(call: Awaitable[None]) -> Exception | None:
    """Await the call and return its expected error, which a task group would otherwise wrap."""
    try:
        await call
    except (SwarmError, OSError) as error:
        return error
    return None
