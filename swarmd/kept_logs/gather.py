"""A manager's search of the logs of all nodes: it asks each node, and merges their lines by time.

An `Origin` names the task that wrote a line.  The *reader* is the client that receives the lines.
"""

import asyncio
import contextlib
import re
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence

from swarmd.errors import PreconditionError, ProgramError, SwarmError, WireError
from swarmd.kept_logs import lines
from swarmd.kept_logs.keeper import Keeper
from swarmd.kept_logs.merge import Source, rounds
from swarmd.kept_logs.query import Batch, Origin, Query
from swarmd.kept_logs.search import MOST_SEARCHES, Searcher
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeState
from swarmd.peers import methods
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack

#: The longest wait for a node's first answer.
FIRST_S: Seconds = 5.0
#: The longest wait for each later answer.
NEXT_S: Seconds = lines.ENGINE_S + 30.0
#: The longest total wait for one node's answers.  Time spent waiting for the reader does not count.
ALL_S: Seconds = 15 * 60.0
#: A search whose reader takes nothing for this long is ended, to make room for others.
IDLE_S: Seconds = 10 * 60.0
#: The most searches that one caller may run at a time.
MOST_OF_CALLER = 3
#: The most searches that may run at a time for all callers whose rights cover only some stacks.
MOST_LIMITED = MOST_SEARCHES - 2
#: How many nodes are contacted at a time.
_MAX_PARALLEL_CONNECTS = 64
#: How many problems of one node are reported.
_MAX_PROBLEMS = 5
#: The length at which a problem's text is cut.
_MAX_PROBLEM_CHARS = 500
#: Matches the concatenated names of an origin, which are shown to the user.
_NAMES = re.compile(r"[\w.-]{1,400}", re.ASCII)

#: A line, with the node and the task that it comes from.
Found = tuple[NodeID, Origin, bytes]
#: Starts the search on one node, and yields that node's answers.
Ask = Callable[[Node, Query], AsyncGenerator[Batch]]
#: Returns a context in which a search counts against the limits on concurrent searches.
Counted = Callable[[], contextlib.AbstractContextManager[None]]


class Gatherer:
    """Starts searches of all nodes from this manager, and limits how many run at a time."""

    def __init__(
        self, ports: Ports, identity: Callable[[], Identity], peers: ConnectionPool, keeper: Keeper
    ) -> None:
        self._files = ports.log_files
        self._identity = identity
        self._peers = peers
        #: the searcher of this manager's own node
        self.own = Searcher(ports, keeper)
        #: the caller of each search, and whether it is limited to stacks
        self._running: list[tuple[str, bool]] = []

    async def begin(self, query: Query, caller: str) -> Gathering:
        """Return a search that has asked no node yet.

        Raises InvalidArgumentError for a bad pattern, and PreconditionError for too many searches.
        """
        # The search is counted only for this check, and again while it runs.  A search that is
        # never read is never closed, and would otherwise count for ever.
        with self._counted(query, caller):
            try:
                if query.pattern:
                    await self._files.matching(query.pattern, b"", ignores_case=query.ignores_case)
            except OSError as error:
                raise ProgramError(f"grep could not start: {error}") from error
        return Gathering(query, self._ask, lambda: self._counted(query, caller))

    @contextlib.contextmanager
    def _counted(self, query: Query, caller: str) -> Iterator[None]:
        if sum(name == caller for name, _ in self._running) >= MOST_OF_CALLER:
            raise PreconditionError(
                f"you run {MOST_OF_CALLER} searches already: end one first, also one in a pager"
            )
        if query.limit and sum(is_limited for _, is_limited in self._running) >= MOST_LIMITED:
            raise PreconditionError("too many searches are running: try again later")
        entry = (caller, query.limit is not None)
        self._running.append(entry)
        try:
            yield
        finally:
            self._running.remove(entry)

    async def _ask(self, node: Node, query: Query) -> AsyncGenerator[Batch]:
        identity = self._identity()
        if node.id == identity.node_id:
            async with contextlib.aclosing(self.own.search(query)) as batches:
                async for batch in batches:
                    yield batch
            return
        link = await self._peers.to_node(node, identity.advertise_address)
        async with contextlib.aclosing(link.stream(methods.SEARCH_LOGS, pack(query))) as items:
            async for item in items:
                yield unpack(item, Batch)


class Gathering:
    """One search.  Its attributes are complete once `lines` has ended.

    Attributes:
        silent: for each node that has not searched at all, a sentence that names it and says why.
        problems: why lines of the other nodes are missing.
        unreadable: the services whose log driver cannot be read.
    """

    def __init__(self, query: Query, ask: Ask, counted: Counted) -> None:
        self._query = query
        self._ask = ask
        self._counted = counted
        self.silent: dict[NodeID, str] = {}
        self.problems: list[str] = []
        self.unreadable: set[str] = set()

    async def lines(self, view: View, nodes: Sequence[Node]) -> AsyncGenerator[list[Found]]:
        """Yield the lines of these nodes, in the order of time."""
        loop = asyncio.get_running_loop()
        merged = self._merge(view, nodes)
        # This generator does not run while its reader is idle, so a separate task has to close
        # `merged`.
        closing: list[asyncio.Task[None]] = []

        def give_up() -> None:
            closing.append(loop.create_task(merged.aclose()))
            self.problems.append(
                f"the search was ended because nothing was read for {IDLE_S / 60:g} minutes: "
                "search again, and write the lines into a file"
            )

        async with contextlib.aclosing(merged):
            async for found in merged:
                timer = loop.call_later(IDLE_S, give_up)
                try:
                    yield found
                finally:
                    timer.cancel()
                    if closing:
                        await closing[0]

    async def _merge(self, view: View, nodes: Sequence[Node]) -> AsyncGenerator[list[Found]]:
        connect_limit = asyncio.Semaphore(_MAX_PARALLEL_CONNECTS)
        async with contextlib.AsyncExitStack() as stack:
            try:
                stack.enter_context(self._counted())
            except PreconditionError as error:
                self.problems.append(str(error))
                return
            streams = [self._ask(node, self._query) for node in nodes]
            for stream in streams:
                stack.push_async_callback(stream.aclose)
            node_streams = list(zip(nodes, streams, strict=True))
            async with asyncio.TaskGroup() as group:
                for node, stream in node_streams:
                    group.create_task(self._open(node, stream, connect_limit))
            sources = [
                Source(self._read_node(view, node, stream))
                for node, stream in node_streams
                if node.id not in self.silent
            ]
            merged = rounds(sources, _get_timestamp)
            stack.push_async_callback(merged.aclose)
            async for round_ in merged:
                yield sorted(
                    (line for _, node_lines in round_ for line in node_lines), key=_get_timestamp
                )

    async def _open(
        self, node: Node, stream: AsyncGenerator[Batch], connect_limit: asyncio.Semaphore
    ) -> None:
        """Wait for the node's first, empty batch, or record in `silent` why there is none."""
        try:
            if node.status.state is NodeState.DOWN:
                why = "is down"
            else:
                async with connect_limit, asyncio.timeout(FIRST_S):
                    await anext(stream, None)
                return
        except TimeoutError:
            why = "did not answer"
        except SwarmError as error:
            why = f"did not answer ({str(error)[:_MAX_PROBLEM_CHARS]})"
        self.silent[node.id] = f"node {node.hostname or node.id} {why}"

    async def _read_node(
        self, view: View, node: Node, stream: AsyncGenerator[Batch]
    ) -> AsyncGenerator[list[Found]]:
        problems: list[str] = []
        unreadable: list[str] = []
        now = asyncio.get_running_loop().time
        remaining_s = ALL_S
        try:
            while True:
                began = now()
                async with asyncio.timeout(NEXT_S):
                    batch = await anext(stream, None)
                if batch is None:
                    break
                problems = [*problems, *batch.problems][:_MAX_PROBLEMS]
                unreadable = [*unreadable, *batch.unreadable][:_MAX_PROBLEMS]
                remaining_s -= now() - began
                yield self._validate(view, node, batch)
                if remaining_s < 0:
                    problems.append(
                        f"it has not finished in {ALL_S / 60:g} minutes: search a shorter time"
                    )
                    break
        except TimeoutError:
            problems.append("it stopped answering")
        except SwarmError as error:
            problems.append(str(error))
        name = node.hostname or node.id
        self.problems += (f"node {name}: {problem[:_MAX_PROBLEM_CHARS]}" for problem in problems)
        self.unreadable.update(problem[:_MAX_PROBLEM_CHARS] for problem in unreadable)

    def _validate(self, view: View, node: Node, batch: Batch) -> list[Found]:
        """Return a batch's lines.  Raises WireError if the node has sent what was not asked for."""
        origins = {
            index: origin
            for index, origin in enumerate(batch.origins)
            if self._query.selects(origin) and _is_plausible_origin(view, node, origin)
        }
        if not all(index in origins and lines.is_line(line) for index, line in batch.lines):
            raise WireError("it sent lines that are damaged, or were not asked for")
        return [(node.id, origins[index], line) for index, line in batch.lines]


def _is_plausible_origin(view: View, node: Node, origin: Origin) -> bool:
    """Whether the origin has safe names, and its task may have run on this node.

    The swarm does not remember where a past task ran, so for such a task the node is believed.
    """
    if not _NAMES.fullmatch(origin.service + origin.service_id + origin.slot + origin.task_id):
        return False
    task = view.task(origin.task_id)
    return task is None or task.node_id == node.id


def _get_timestamp(found: Found) -> bytes:
    _, _, line = found
    return line[lines.STAMP]
