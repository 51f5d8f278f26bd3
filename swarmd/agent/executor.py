"""Carries out actions as engine calls, and turns the responses into outcomes.

An *action* is one step for a task, such as creating its container, and an *order* is an action with
the key of its task.  Semaphores, called *lanes*, limit concurrent calls.  Creates and starts share
one lane, because the engine gets no faster with more of them at once.  Inspections, signals, kills
and removals share another lane, so that a stop never queues behind a deployment.

Every call has a deadline; a call that misses it has the outcome `Lost`.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import assert_never

import msgspec

from swarmd.agent.actions import (
    Action,
    AwaitNetworks,
    Blocked,
    BringFiles,
    Create,
    Created,
    Done,
    DrainConnections,
    FilesReady,
    HookPrepared,
    HookSeen,
    Inspect,
    Inspected,
    Kill,
    Lost,
    NetworksReady,
    Outcome,
    PrepareHook,
    Pull,
    Refused,
    Remove,
    RunHook,
    Signal,
    Start,
)
from swarmd.agent.files import TaskFiles, fills_in_secrets
from swarmd.agent.folders.local import LocalFolders
from swarmd.agent.hosts_files import HostsFiles
from swarmd.agent.masking import has_text
from swarmd.agent.node_local import LocalNetworks
from swarmd.agent.orders import Order
from swarmd.agent.pulls import Pulls
from swarmd.config import AgentConfig
from swarmd.errors import EngineError, PreconditionError, SwarmError, UnavailableError
from swarmd.lib.tasks import expire
from swarmd.model.ids import TaskID
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.operation import INCOMING_INFIX, OPERATION_LABEL, describe_incoming_mount
from swarmd.model.storage.stamps import WAITING_FOR_DATA, ExpectedCopy
from swarmd.model.storage.volumes import clean_paths
from swarmd.model.storage.writers import describe_wait
from swarmd.model.storage.written import (
    has_place,
    select_inherited,
    with_undeclared_volume,
)
from swarmd.model.task import Task
from swarmd.ports import Engine, Seconds
from swarmd.wire.container import ContainerHost, ContainerRequest, container_request, hosts_text
from swarmd.wire.container_options import exec_request
from swarmd.wire.hosts_file import LOCALHOST_LINE, uses_host_gateway
from swarmd.wire.task_networks import TaskNetworks
from swarmd.wire.templates import without_values
from swarmd.wire.volumes import volume_conflict

log = logging.getLogger(__name__)

#: Swarm's message when a node cannot set up a task's networks.
NO_NETWORKS = "node is missing network attachments, ip addresses may be exhausted"
_HOST_UNKNOWN = Lost(message="the engine's id is not known yet")
#: The delay before a started hook is first polled, and the interval between later polls.
_HOOK_FIRST_POLL_DELAY_S = 0.05
_HOOK_POLL_INTERVAL_S = 0.25

#: Takes a container's id, and returns the context manager that surrounds its start.
GuardStart = Callable[[str], AbstractAsyncContextManager[object]]
#: Checks the *stamps* of a task's volumes, which are files that tell whether a volume is the
#: current copy of its data.  Returns why the task must not start, or "" if it may.
Admit = Callable[[Sequence[ExpectedCopy]], Awaitable[str]]


class NodeNetworks(msgspec.Struct, frozen=True, kw_only=True):
    """What the node's data plane does for a task."""

    #: awaited before a create; returns the task's endpoints once its networks are set up here.  An
    #: EngineError with status 0 causes a retry, and any other SwarmError rejects the task.
    ready: Callable[[Task], Awaitable[TaskNetworks]]
    #: awaited before a stop; returns when no node sends new connections to the task any more
    drained: Callable[[Task], Awaitable[None]]
    #: networks that the engine creates without the data plane
    local: LocalNetworks
    #: awaited after `drained`; returns when no proxy has an open request to the task
    requests_ended: Callable[[Task], Awaitable[None]] | None = None
    #: awaited last before a stop; returns whether the task has no clients, and no other task of its
    #: service is serving
    is_last_and_idle: Callable[[Task], Awaitable[bool]] | None = None
    #: awaited before `ready`; returns when the node's proxy has released the spec's host ports
    ports_released: Callable[[ServiceSpec], Awaitable[None]] | None = None


class Executor:
    """Carries out orders, each in a task of its own."""

    def __init__(  # noqa: PLR0913, PLR0917 - one for each kind of work
        self,
        engine: Engine,
        config: AgentConfig,
        networks: NodeNetworks,
        files: TaskFiles,
        pulls: Pulls,
        place: Callable[[], ContainerHost | None],
        folders: LocalFolders | None = None,
        guard_start: GuardStart = nullcontext,
        admit: Admit | None = None,
        before_start: Callable[[str], Awaitable[None]] | None = None,
    ) -> None:
        #: takes the id of a container that nothing keeps from starting
        self._before_start = before_start
        self._guard_start = guard_start
        self._check_copies = admit
        self._engine = engine
        self._config = config
        self._folders = folders
        self._networks = networks
        self._files = files
        self._pulls = pulls
        #: `place` returns the facts of the host on which containers are created, or None until the
        #: engine's id is known
        self._get_host = place
        self._engine_lane = asyncio.Semaphore(config.engine_calls)
        self._quick_lane = asyncio.Semaphore(config.quick_calls)
        self._files_lane = asyncio.Semaphore(config.fetches)
        #: deadlines of running orders, which `cut` expires early
        self._deadlines: dict[str, asyncio.Timeout] = {}
        #: keys of the cancelled orders
        self._cancelled: set[str] = set()

    def cut(self, key: str) -> None:
        """Cancel an order; its outcome will be `Lost`."""
        self._cancelled.add(key)
        deadline = self._deadlines.pop(key, None)
        expire(deadline)

    async def carry_out(self, order: Order) -> Outcome:
        """Execute an order.  Errors become outcomes; only cancellation propagates."""
        try:
            outcome = await self._execute(order)
            if order.spec and has_text(order.action, outcome):
                outcome = await self._files.hide_secrets(TaskID(order.key), order.spec, outcome)
        except Exception as error:
            # A bug in one task's action must not crash the agent for all other tasks.
            is_fetch = isinstance(order.action, BringFiles)
            may_involve_secrets = is_fetch or (order.spec and fills_in_secrets(order.spec))
            if may_involve_secrets:
                # The message may contain part of a secret; the traceback does not.
                traceback = error.__traceback__
                error = RuntimeError(type(error).__name__).with_traceback(traceback)
            log.exception(
                "internal error while handling a task",
                exc_info=error,
                extra={"action": type(order.action).__name__, "key": order.key},
            )
            return Refused(status=500, message=f"internal error: {error!r}")
        return outcome

    async def _execute(self, order: Order) -> Outcome:
        """Run an order in its lane, with a deadline, and turn expected errors into outcomes."""
        lane, timeout_s = self._select_lane(order.action)
        try:
            async with asyncio.timeout(None) as deadline:
                self._deadlines[order.key] = deadline
                if order.key in self._cancelled:
                    return Lost(message="no longer wanted")
                async with lane:
                    # The timeout starts once the lane is free.  `cut` may have removed and expired
                    # the deadline meanwhile, which must not be undone.
                    if order.key in self._deadlines:
                        deadline.reschedule(asyncio.get_running_loop().time() + timeout_s)
                    await self._await_host_ports(order)
                    return await self._dispatch(order)
        except TimeoutError:
            return self._handle_timeout(order, timeout_s)
        except EngineError as error:
            if error.is_unreachable:
                return Lost(message=error.message)
            return Refused(status=error.status, message=error.message)
        except SwarmError as error:
            # The request or the node's networks cannot be built, which is the task's fault.
            return Refused(status=400, message=without_values(str(error)))
        finally:
            self._deadlines.pop(order.key, None)
            self._cancelled.discard(order.key)

    async def _await_host_ports(self, order: Order) -> None:
        ports_released = self._networks.ports_released
        if ports_released and order.spec and isinstance(order.action, AwaitNetworks):
            await ports_released(order.spec)

    def _handle_timeout(self, order: Order, timeout_s: Seconds) -> Outcome:
        if order.key in self._cancelled:
            return Lost(message="no longer wanted")
        if isinstance(order.action, DrainConnections):
            # A node that does not answer must not keep a task from being stopped.
            log.info(
                "stopping the task although some nodes may still send it traffic",
                extra={"task": order.key},
            )
            return Done()
        if isinstance(order.action, AwaitNetworks):
            return Refused(status=503, message=NO_NETWORKS)
        log.warning(
            "the engine did not answer in time",
            extra={"action": type(order.action).__name__, "task": order.key, "limit_s": timeout_s},
        )
        return Lost(message=f"no answer within {timeout_s:g} s")

    def _select_lane(self, action: Action) -> tuple[asyncio.Semaphore, Seconds]:
        """Return the semaphore that limits the action's concurrency, and its timeout."""
        config = self._config
        match action:
            case Create() | Start():
                return self._engine_lane, config.call_s
            case Pull() | PrepareHook() | RunHook():
                # These mostly wait, so they get a semaphore of their own and block no lane.
                timeout_s = config.pull_s if isinstance(action, Pull) else config.quick_call_s
                return asyncio.Semaphore(1), timeout_s
            case BringFiles():
                return self._files_lane, config.files_s
            case AwaitNetworks() | DrainConnections():
                # The data plane does the work, so these need no shared lane.
                is_stop = isinstance(action, DrainConnections)
                timeout_s = config.drain_connections_s if is_stop else config.networks_s
                return asyncio.Semaphore(1), timeout_s
            case Remove():
                return self._quick_lane, config.call_s
            case Inspect() | Signal() | Kill():
                return self._quick_lane, config.quick_call_s
            case _:
                assert_never(action)

    @property
    def _hosts_files(self) -> HostsFiles:
        return HostsFiles(self._engine, self._files.get_engine_info())

    async def _dispatch(self, order: Order) -> Outcome:
        action = order.action
        match action:
            case Pull():
                return await self._pulls.bring(action)
            case AwaitNetworks() | DrainConnections():
                return await self._await_data_plane(action)
            case BringFiles():
                return await self._fetch_files(action)
            case Create():
                return await self._create(action)
            case PrepareHook() | RunHook():
                return await self._advance_hook(action)
            case _:
                return await self._call_engine(action, order)

    async def _start(self, action: Start, task_id: TaskID, spec: ServiceSpec | None) -> Outcome:
        container_id = action.container_id
        obstacle = await self._check_writers(action) or await self._check_stamps(action)
        if obstacle:
            return obstacle
        if action.hosts_of and spec:
            if (host := self._get_host()) is None:
                return _HOST_UNKNOWN
            gateways = await self._engine.list_host_gateways() if uses_host_gateway(spec) else ()
            text = hosts_text(action.hosts_of, spec, host, container_id, gateways)
            await self._hosts_files.write(task_id, text)
        if self._before_start:
            await self._before_start(container_id)
        async with self._guard_start(container_id):
            if self._folders:
                await self._folders.apply(action.folders)
                await self._folders.prepare_hidden(action.hidden_stores)
            if spec:  # The engine reads a container's files only once all its mounts exist.
                await self._files.assign_private_secrets(self._engine, task_id, spec, container_id)
            await self._engine.start_container(container_id)
        return Done()

    async def _call_engine(
        self, action: Inspect | Start | Signal | Kill | Remove, order: Order
    ) -> Outcome:
        engine = self._engine
        match action:
            case Inspect(reference=reference):
                return Inspected(container=await engine.inspect_container(reference))
            case Start():
                return await self._start(action, TaskID(order.key), order.spec)
            case Signal(container_id=container_id, signal=signal):
                await engine.kill_container(container_id, signal)
            case Kill(container_id=container_id):
                await engine.kill_container(container_id, "SIGKILL")
            case Remove():
                await self._remove(action)
            case _:
                assert_never(action)
        return Done()

    async def _remove(self, action: Remove) -> None:
        keeps_volumes = action.volumes is not None
        await self._engine.remove_container(action.container_id, keeps_volumes=keeps_volumes)
        self._networks.local.container_gone()
        for name in action.volumes or ():
            await self._engine.remove_volume(name)

    async def _check_writers(self, action: Start) -> Blocked | Lost | None:
        """Check that no container outside the swarm writes to the task's data.

        Return None if the start may go ahead, or else the outcome of the `Start`.
        """
        if action.guarded_labels is None:
            return None
        if (host := self._get_host()) is None:
            return _HOST_UNKNOWN
        try:
            writers = await self._engine.list_writers(host.cluster_id)
        except EngineError as error:  # that is not the task's fault
            return Lost(message=error.message)
        message = describe_wait(
            action.container_id, action.guarded_labels, writers, host.description.hostname
        )
        return Blocked(message=message) if message else None

    async def _check_stamps(self, action: Start) -> Blocked | Lost | None:
        """Check that each of the task's volumes is the current copy of its data.

        Return None if the start may go ahead, or else the outcome of the `Start`.
        """
        if not (action.copies and self._check_copies):
            return None
        try:
            message = await self._check_copies(action.copies)
        except EngineError as error:  # that is not the task's fault
            return Lost(message=error.message)
        return Blocked(message=message, summary=WAITING_FOR_DATA) if message else None

    async def _await_data_plane(self, action: AwaitNetworks | DrainConnections) -> Outcome:
        """Wait until the task's networks are ready, or its connections are drained."""
        if isinstance(action, AwaitNetworks):
            return NetworksReady(networks=await self._networks.ready(action.task))
        await self._networks.drained(action.task)
        deadline = self._deadlines.get(action.task.id)
        if action.request_limit and self._networks.requests_ended and deadline:
            deadline.reschedule(asyncio.get_running_loop().time() + action.request_limit / 1e9)
            await self._networks.requests_ended(action.task)
        is_last_and_idle = self._networks.is_last_and_idle
        if is_last_and_idle is None:
            return Done()
        return Done(skips_signal_delay=await is_last_and_idle(action.task))

    async def _advance_hook(self, action: PrepareHook | RunHook) -> Outcome:
        """Create, start or poll a hook's exec, whichever is next."""
        engine = self._engine
        phase = action.phase
        if isinstance(action, RunHook):
            exec_state = await engine.inspect_exec(action.exec_id)
            if exec_state is None:
                return HookSeen(phase=phase, problem="has no result: the engine has forgotten it")
            if exec_state.is_running:
                await asyncio.sleep(_HOOK_POLL_INTERVAL_S)
                return HookSeen(phase=phase)
            if exec_state.exit_code is not None:
                return HookSeen(phase=phase, exit_code=exec_state.exit_code)
        try:
            if isinstance(action, PrepareHook):
                exec_id = await engine.create_exec(action.container_id, exec_request(action.hook))
                return HookPrepared(phase=phase, exec_id=exec_id)
            await engine.start_exec(action.exec_id)
        except EngineError as error:
            if error.is_unreachable:
                raise
            return HookSeen(phase=phase, problem=f"could not start: {error.message}")
        await asyncio.sleep(_HOOK_FIRST_POLL_DELAY_S)
        return HookSeen(phase=phase)

    async def _fetch_files(self, action: BringFiles) -> Outcome:
        host = self._get_host()
        if host is None:
            return _HOST_UNKNOWN
        try:
            return FilesReady(files_at=await self._files.bring(action.task, action.spec, host))
        except UnavailableError as error:
            log.info(
                "could not get the task's secrets and configs from the leader, trying again",
                extra={"task": action.task.id, "reason": str(error)},
            )
            return Lost(message=str(error))
        except OSError as error:
            message = (
                f"this node cannot keep the task's secrets and configs in memory: {error}; swarmd "
                "needs free memory and the privilege to mount"
            )
            return Refused(status=500, message=message)

    async def _create(self, action: Create) -> Outcome:
        host = self._get_host()
        if host is None:
            return _HOST_UNKNOWN
        image = await self._resolve_image(action)
        spec = with_undeclared_volume(action.spec)
        request = container_request(
            await self._select_image_volumes(action.task, spec, image or action.image),
            spec,
            host,
            action.networks,
            image=image or action.image,
            files_at=action.files_at,
            hosts_at=self._hosts_files.locate(action.task.id),
            secrets=await self._files.for_variables(action.task, action.spec),
        )
        for mount in request.volumes:
            existing = await self._engine.inspect_volume(mount.source)
            if existing is not None and (conflict := volume_conflict(mount, existing)):
                raise PreconditionError(conflict)
        # A volume that an operation is still filling may be mounted only by that operation's own
        # tasks.  The leader checks this too, but cannot if the name comes from a template.
        incoming_volumes = [name for name in request.volume_names if INCOMING_INFIX in name]
        for name in incoming_volumes:
            volume = await self._engine.inspect_volume(name)
            operation = volume and volume.labels.get(OPERATION_LABEL)
            if operation and operation != action.spec.labels.get(OPERATION_LABEL):
                raise PreconditionError(describe_incoming_mount(name))
        if request.has_hosts_file:
            await self._hosts_files.write(action.task.id, LOCALHOST_LINE)
        warnings = list(request.warnings)
        # Create the task's node-local networks, and keep them until the container exists.
        async with self._networks.local.standing(request.node_local):
            container_id = await self._create_and_connect(action.task, request, warnings.append)
        return Created(
            container_id=container_id,
            lost_image="" if image else action.local_image,
            warnings=tuple(warnings),
            has_hosts_file=request.has_hosts_file,
        )

    async def _select_image_volumes(self, task: Task, spec: ServiceSpec, reference: str) -> Task:
        """Return the task with the inherited volumes for which it has a place.

        Raises PreconditionError if the image keeps its data at another path than before.
        """
        if not task.image_volumes:
            return task
        image = await self._engine.inspect_image(reference)
        if image is None:
            raise EngineError(404, f"No such image: {reference}")
        declared = clean_paths(image.volumes)
        deleted = [
            mount
            for mount in task.image_volumes
            if not has_place(spec, declared, mount)
            if not await self._engine.inspect_volume(mount.volume)
        ]
        kept = select_inherited(spec, declared, task.image_volumes, deleted)
        return msgspec.structs.replace(task, image_volumes=kept)

    async def _resolve_image(self, action: Create) -> str:
        """Return the name or id of the version's image, or "" if its local image is gone."""
        if action.local_image:
            tagged = await self._engine.inspect_image(action.image)
            if tagged is None or tagged.id != action.local_image:
                is_present = await self._engine.inspect_image(action.local_image)
                return action.local_image if is_present else ""
        return action.image

    async def _create_and_connect(
        self, task: Task, request: ContainerRequest, on_warning: Callable[[str], None]
    ) -> str:
        """Create the container, connect its networks, and return its id."""
        try:
            container_id = await self._engine.create_container(
                request.name, request.body, on_warning
            )
        except EngineError as error:
            raise await self._files.explained(task, error) from error
        try:
            for network, body in request.connects(container_id):
                await self._engine.connect_network(network, body)
        except EngineError as error:
            if not error.is_unreachable:
                # Remove the incomplete container, so that a retry finds its name free.
                await self._engine.remove_container(container_id)
            raise
        return container_id
