"""`/swarmd/stacks/{id}/protection`: plans, sets and shows the backups and mirrors of a stack.

Protected data needs a home, the node that has a replica's volumes and on which the replica runs. A
mirror also needs a pool, the btrfs file system in which a node keeps mirrored volumes.

To plan, the manager that receives the request asks the nodes for their sizes, pools and access to
the backups (a survey). Only the writes run on the leader.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Handler, Request, Response
from swarmd.api.read import read_json
from swarmd.api.writes._protection import (
    check_not_deploying,
    check_protectable,
    give_homes,
    is_of_project,
    set_protection,
)
from swarmd.api.writes.policies import check_refusals
from swarmd.errors import BadRequestError, PreconditionError, SwarmError
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.model.setting_types import LOCATION
from swarmd.model.storage.credentials import add_key_advice, read_credentials
from swarmd.model.storage.protection import NewHome, NewPool, Options, Plan, Settings
from swarmd.model.user import UserRole
from swarmd.peers.fan_out import for_ready_nodes
from swarmd.ports import Seconds, Volume
from swarmd.ports.bundle import Ports
from swarmd.ports.volumes import Repository
from swarmd.stacks.content import forked, open_deployment
from swarmd.store.find import find_node
from swarmd.store.marks import MANAGING
from swarmd.store.view import View
from swarmd.volumes.hosts import CALL_TIMEOUT_S, HostFacts, HostRequest, count_backups
from swarmd.volumes.lookups import absence, name_of
from swarmd.volumes.protection.homes import (
    Home,
    find_stack,
    join_words,
    list_homes,
    list_services,
    name_homes,
)
from swarmd.volumes.protection.new_homes import HomeFinder
from swarmd.volumes.protection.plan import Planner, Survey
from swarmd.volumes.protection.status import assess
from swarmd.volumes.repository import PROBE, location_of, make_repository, repository_of

#: A dry run does not wait for a host that has just died, or that measures many files.
_DRY_RUN_TIMEOUT_S: Seconds = 3.0


def _read_body[Body](request: Request, kind: type[Body]) -> Body:
    return read_json(request, msgspec.json.Decoder(kind).decode, kind())


class ProtectionHandlers:
    """The handlers that take long, and so run on the manager that is asked.

    The callables raise NotManagerError on a node that is not a manager.
    """

    def __init__(
        self,
        ports: Ports,
        view: Callable[[], View],
        ask: Callable[[Node, HostRequest], Awaitable[HostFacts]],
        collect: Callable[[], Awaitable[Mapping[NodeID, Sequence[Volume]]]] | None = None,
    ) -> None:
        self._ports = ports
        self._view = view
        self._ask = ask
        self._collect = collect

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers by route name."""
        return {
            "protection_plan": self._plan,
            "protection_repository": self._create_repository,
            "pool_create": self._create_pool,
        }

    async def _plan(self, request: Request) -> Response:
        name = request.params["id"]
        options = _read_options(self._view(), request)
        if not options.is_dry_run:
            return respond.json(await self._make_plan(name, options))
        try:
            async with asyncio.timeout(_DRY_RUN_TIMEOUT_S):
                return respond.json(await self._make_plan(name, options))
        except TimeoutError:
            raise PreconditionError(
                f"not all hosts have answered within {_DRY_RUN_TIMEOUT_S:.0f} seconds: see "
                "`swarmd status`"
            ) from None

    async def _make_plan(self, name: str, options: Options) -> Plan:
        view, home_plan = await self._plan_homes(name)
        homes = list_homes(view, name)
        probe = None if options.is_dry_run else await self._check_repository(view, options)
        named_volumes = (volume for home in home_plan.new_homes for volume in home.named_volumes)
        # An anonymous volume that the plan names still has its old name on the node.
        present_names = {
            volume.name: volume.anonymous_name for volume in named_volumes if volume.task
        }
        measured = [
            home._replace(volumes=[present_names.get(volume, volume) for volume in home.volumes])
            for home in homes
        ]
        hosts = await self._survey(view, measured, options, probe)
        sizes = {
            home.subject: sum(hosts[home.node.id].sizes.get(volume, 0) for volume in home.volumes)
            for home in measured
        }
        plan = Planner(view, name, options, Survey(hosts, sizes)).plan(homes)
        if plan.lines:
            check_not_deploying(view, name)
        return replace(
            plan,
            lines=[*home_plan.lines, *plan.lines],
            costs=[*home_plan.costs, *plan.costs],
            gaps=[*home_plan.gaps, *plan.gaps],
            new_homes=home_plan.new_homes,
        )

    async def _check_repository(self, view: View, options: Options) -> Repository | None:
        """Check the backup repository, and return the access that the nodes are to test (a probe).

        Return None if the swarm has no repository yet, because the nodes must not get the new keys
        before the user has agreed.
        """
        if location := location_of(view):
            try:
                await self._count_states(repository_of(view, self._ports.crypto, ""), location)
            except PreconditionError as error:
                raise PreconditionError(add_key_advice(location, str(error))) from error
            return repository_of(view, self._ports.crypto, PROBE)
        if options.location:
            await self._check_unused(options)
        return None

    async def _plan_homes(self, name: str) -> tuple[View, Plan]:
        """Plan homes for the data that has none.  Return the state with those homes, and the plan.

        A whole project of `swarmd up` has its homes already, so its plan is empty.
        """
        view = self._view()
        check_protectable(view, name)
        if is_of_project(view, name) and find_stack(view, name) == name:
            return view, Plan()
        if self._collect is None:
            raise PreconditionError(f"this manager cannot list the volumes of {name}")
        inventory = await self._collect()
        view = self._view()
        inventory = {
            node_id: volumes for node_id, volumes in inventory.items() if view.node(node_id)
        }
        finder = HomeFinder(view, name, inventory)
        changes = give_homes(name, finder.homes)(view, view.time) if finder.homes else ()
        check_refusals(view, changes, view.time)
        after = forked(view, changes, view.time)
        if not list_homes(after, name):
            gaps = f" This cannot be protected: {' '.join(finder.gaps)}" if finder.gaps else ""
            raise PreconditionError(
                f"{name} has no data in named local volumes or host folders to copy.{gaps}"
            )
        stack = find_stack(view, name)
        if not view.services_in(stack):
            finder.lines.insert(
                0, f"Make {stack} a stack of its own, so that a release can be undone."
            )
            finder.costs += _describe_access(view, stack)
        plan = Plan(
            lines=finder.lines, costs=finder.costs, gaps=finder.gaps, new_homes=finder.homes
        )
        return after, plan

    async def _create_repository(self, request: Request) -> Response:
        """Create the repository.  The nodes get its keys only now, after the user has agreed."""
        name = request.params["id"]
        options = _read_options(self._view(), request)
        if not options.location:
            raise BadRequestError("name a Location")
        view, _ = await self._plan_homes(name)
        homes = list_homes(view, name)
        await self._check_unused(options)
        await self._survey(view, homes, options, _make_repository(options, PROBE, is_new=True))
        await self._ports.archive.open(_make_repository(options, "", is_new=True), creates=True)
        # Nodes may see different directories at one path.  Now that the repository has files,
        # a second survey shows whether they all see this one.
        if options.location.startswith("/"):
            await self._survey(view, homes, options, _make_repository(options, PROBE, is_new=False))
        return respond.empty()

    async def _create_pool(self, request: Request) -> Response:
        pool = _read_body(request, NewPool)
        node = find_node(self._view(), pool.node)
        order = HostRequest(creates_pool=True, device=pool.device, size_bytes=pool.size_bytes)
        if problem := (await self._ask(node, order)).pool_problem:
            raise PreconditionError(f"{name_of(node)} could make no pool: {problem}")
        return respond.empty()

    async def _count_states(self, repository: Repository, location: str) -> int:
        try:
            return await count_backups(self._ports, repository)
        except SwarmError as error:
            raise PreconditionError(f"{location} cannot be used for backups: {error}") from error

    async def _check_unused(self, options: Options) -> None:
        """Refuse a repository in use, because two swarms would prune each other's backups."""
        if await self._count_states(_make_repository(options, "", is_new=True), options.location):
            raise PreconditionError(
                f"{options.location} has backups already: choose an empty place, such as a "
                "subfolder of it"
            )

    async def _survey(
        self, view: View, homes: Sequence[Home], options: Options, probe: Repository | None
    ) -> Mapping[NodeID, HostFacts]:
        """Ask the nodes that could hold the data or save the state.  No other node gets the keys."""
        nodes = {node.id: node for node in _list_concerned_nodes(view, homes, options)}
        hosts: dict[NodeID, HostFacts] = {}
        errors = dict.fromkeys(nodes, "it does not answer: see `swarmd status`")

        async def ask(node: Node) -> None:
            volumes = [name for home in homes if home.node.id == node.id for name in home.volumes]
            device = options.devices.get(node.id, "")
            try:
                hosts[node.id] = await self._ask(
                    node, HostRequest(repository=probe, device=device, volumes=volumes)
                )
            except SwarmError as error:
                errors[node.id] = str(error)

        await for_ready_nodes(view, ask, each_s=CALL_TIMEOUT_S, all_s=CALL_TIMEOUT_S, among=nodes)
        for node in sorted(nodes.values(), key=name_of):
            if node.id not in hosts:
                raise PreconditionError(f"could not check {name_of(node)}: {errors[node.id]}")
            _check_host(name_of(node), hosts[node.id], has_device=node.id in options.devices)
        return hosts


def _describe_access(view: View, stack: str) -> Iterator[str]:
    """Name the users and tokens whose rights will cover the service once it is in the stack."""
    users, tokens = (view.cluster.users, view.cluster.tokens) if view.cluster else ((), ())
    everybody = [
        *((user.name, user.rights) for user in users),
        *((token.name, token.rights) for token in tokens),
    ]
    names = [
        name
        for name, rights in everybody
        if rights and rights.owns(stack) and (rights.stacks or rights.role is UserRole.DEPLOY)
    ]
    if names:
        yield f"The rights of {join_words(names)} to the stack {stack} then cover this service."


def _check_host(name: str, facts: HostFacts, *, has_device: bool) -> None:
    if facts.repository_problem:
        raise PreconditionError(f"{name} cannot reach the backups: {facts.repository_problem}")
    if has_device and facts.pool_problem:
        raise PreconditionError(f"{name} can have no pool: {facts.pool_problem}")


def _list_concerned_nodes(view: View, homes: Sequence[Home], options: Options) -> Iterator[Node]:
    for home in homes:
        if reason := absence(home.node):
            raise PreconditionError(
                f"{name_of(home.node)} has the data of {name_homes(view, [home])}, and {reason}: "
                "see `swarmd status`"
            )
        yield from (home.node, *home.spares)
    yield from (node for node in view.nodes_marked(MANAGING) if not absence(node))
    yield from filter(None, map(view.node, options.devices))


def _read_options(view: View, request: Request) -> Options:
    options = _read_body(request, Options)
    location = options.location and LOCATION.parse("--backup-to", options.location)
    if location and location_of(view) not in ("", location):
        raise PreconditionError(
            f"the swarm keeps the backups of all its projects at {location_of(view)}: leave out "
            "--backup-to"
        )
    if options.pool_bytes and options.pool_bytes < 0:
        raise BadRequestError("a pool's size cannot be negative")
    devices = {find_node(view, name).id: device for name, device in options.devices.items()}
    return replace(options, location=location, devices=devices)


def _make_repository(options: Options, service: str, *, is_new: bool) -> Repository:
    credentials = read_credentials(options.credentials.encode(), "the file with the password")
    repository = make_repository(options.location, credentials, service)
    is_new_directory = is_new and repository.landmark
    return replace(repository, landmark=options.location) if is_new_directory else repository


def _is_deploying(view: View, name: str) -> bool:
    """Return whether a deployment is under way.  A service with failed tasks does not count."""
    for service in list_services(view, name):
        tasks = view.tasks_of(service.id).values()
        is_starting = any(task.is_active and task.node_id and not task.is_running for task in tasks)
        if is_starting and not any(task.has_failed for task in tasks):
            return True
    return open_deployment(view, find_stack(view, name)) is not None


async def _inspect(call: Call) -> Response:
    now = await call.time()
    view = call.view
    name = call.request.params["id"]
    return respond.json(replace(assess(view, name, now), is_deploying=_is_deploying(view, name)))


async def _update(call: Call) -> Response:
    """Set the stack's protection.  A body without policies ends it."""
    stack = call.request.params["id"]
    settings = _read_body(call.request, Settings)
    call.author = call.author._replace(message="protect" if settings.policies else "protect --off")
    await call.write(set_protection(stack, settings))
    return await _inspect(call)


async def _give_homes(call: Call) -> Response:
    homes = read_json(call.request, msgspec.json.Decoder(list[NewHome]).decode, list[NewHome]())
    call.author = call.author._replace(message="protect")
    await call.write(give_homes(call.request.params["id"], homes))
    return respond.empty()


HANDLERS: Mapping[str, CallHandler] = {
    "protection_inspect": _inspect,
    "protection_update": _update,
    "protection_homes": _give_homes,
}
