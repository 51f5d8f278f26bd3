"""A manager's search: asks the nodes, and merges their lines by time."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Sequence

from swarmd.errors import ProgramError, SwarmError, WireError
from swarmd.kept_logs import lines
from swarmd.kept_logs.keeper import Keeper
from swarmd.kept_logs.merge import Source, rounds
from swarmd.kept_logs.query import Batch, Origin, Query
from swarmd.kept_logs.search import Searcher
from swarmd.model.features import KEPT_LOGS_LEVEL
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeState
from swarmd.peers import methods
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.wire.packed import pack, unpack

#: The longest wait for a node's first answer, and for each later one.
FIRST_S: Seconds = 5.0
NEXT_S: Seconds = lines.ENGINE_S + 30.0
_AT_ONCE = 64
#: So many problems of one node are told, each with so many characters.
_PROBLEMS, _PROBLEM_CHARS = 5, 500

#: A line, with the node and the task that it comes from.
Found = tuple[NodeID, Origin, bytes]
Ask = Callable[[Node, Query], AsyncGenerator[Batch, None]]


class Gatherer:
    """Starts searches from this node."""

    def __init__(
        self, ports: Ports, identity: Callable[[], Identity], peers: ConnectionPool, keeper: Keeper
    ) -> None:
        self._files, self._identity, self._peers = ports.log_files, identity, peers
        #: searches this node
        self.own = Searcher(ports, keeper)

    async def begin(self, query: Query) -> "Gathering":
        """A search that has asked no node yet.  Raises InvalidArgumentError for a bad pattern."""
        if query.pattern:
            try:
                await self._files.matching(query.pattern, b"", ignores_case=query.ignores_case)
            except OSError as error:
                raise ProgramError(f"grep could not start: {error}") from error
        return Gathering(query, self._ask)

    async def _ask(self, node: Node, query: Query) -> AsyncGenerator[Batch, None]:
        own = self._identity()
        if node.id == own.node_id:
            async with contextlib.aclosing(self.own.search(query)) as batches:
                async for batch in batches:
                    yield batch
            return
        link = await self._peers.to_node(node, own.advertise_address)
        async with contextlib.aclosing(link.stream(methods.SEARCH_LOGS, pack(query))) as items:
            async for item in items:
                yield unpack(item, Batch)


class Gathering:
    """One search.  Its attributes are complete once `lines` has ended.

    Attributes:
        silent: why each node that has not searched at all has not, in words that name it.
        problems: why lines of the other nodes are missing.
        unreadable: the services whose log driver cannot be read.
    """

    def __init__(self, query: Query, ask: Ask) -> None:
        self._query, self._ask = query, ask
        self.silent: dict[NodeID, str] = {}
        self.problems: list[str] = []
        self.unreadable: set[str] = set()

    async def lines(self, nodes: Sequence[Node]) -> AsyncGenerator[list[Found], None]:
        """The lines of these nodes, in the order of time."""
        lane = asyncio.Semaphore(_AT_ONCE)
        async with contextlib.AsyncExitStack() as stack:
            streams = [self._ask(node, self._query) for node in nodes]
            for stream in streams:
                stack.push_async_callback(stream.aclose)
            asked = list(zip(nodes, streams, strict=True))
            async with asyncio.TaskGroup() as group:
                for node, stream in asked:
                    group.create_task(self._open(node, stream, lane))
            sources = [
                Source(self._of(n, stream)) for n, stream in asked if n.id not in self.silent
            ]
            merged = rounds(sources, _stamp)
            stack.push_async_callback(merged.aclose)
            async for taken in merged:
                yield sorted((one for _, own in taken for one in own), key=_stamp)

    async def _open(
        self, node: Node, stream: AsyncGenerator[Batch, None], lane: asyncio.Semaphore
    ) -> None:
        try:
            if node.status.state is NodeState.DOWN:
                why = "is down"
            elif node.feature_level < KEPT_LOGS_LEVEL:
                why = "runs an older swarmd"
            else:
                async with lane, asyncio.timeout(FIRST_S):
                    await anext(stream, None)
                return
        except TimeoutError:
            why = "did not answer"
        except SwarmError as error:
            why = f"did not answer ({error})"
        self.silent[node.id] = f"node {node.hostname or node.id} {why}"

    async def _of(
        self, node: Node, stream: AsyncGenerator[Batch, None]
    ) -> AsyncGenerator[list[Found], None]:
        problems: list[str] = []
        try:
            while True:
                async with asyncio.timeout(NEXT_S):
                    batch = await anext(stream, None)
                if batch is None:
                    break
                problems = [*problems, *batch.problems][:_PROBLEMS]
                self.unreadable.update(batch.unreadable[:_PROBLEMS])
                yield self._checked(node, batch)
        except TimeoutError:
            problems.append("it stopped answering")
        except SwarmError as error:
            problems.append(str(error))
        name = node.hostname or node.id
        self.problems += (f"node {name}: {one[:_PROBLEM_CHARS]}" for one in problems)

    def _checked(self, node: Node, batch: Batch) -> list[Found]:
        """Raises WireError if the node sends what was not asked for."""
        origins = {i: one for i, one in enumerate(batch.origins) if self._query.selects(one)}
        if not all(index in origins and lines.is_line(line) for index, line in batch.lines):
            raise WireError("it sent lines that are damaged, or were not asked for")
        return [(node.id, origins[index], line) for index, line in batch.lines]


def _stamp(found: Found) -> bytes:
    return found[2][lines.STAMP]
