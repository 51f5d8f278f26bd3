"""A node's search of the stored logs of its ended tasks, and of its containers' logs.

Each log is read in *pieces*, which are lists of lines.  The logs are merged in *rounds*: the lines
of all logs for one span of time (`merge`).  Several rounds make a *block*, the input of one run of
grep.  grep sees only the text that the containers wrote, without timestamps, so `^` matches the
start of that text.  Memory holds two blocks, and one piece of each log that is being read.
"""

import asyncio
import bisect
import contextlib
import zlib
from collections.abc import AsyncGenerator, Iterator, Sequence

from swarmd.agent.local import Local
from swarmd.errors import EngineError, ProgramError, UnavailableError
from swarmd.kept_logs import lines
from swarmd.kept_logs.keeper import GZIP, Keeper
from swarmd.kept_logs.lines import PIECE_BYTES, STAMP, STREAM, TEXT
from swarmd.kept_logs.merge import Source, rounds
from swarmd.kept_logs.parts import Part
from swarmd.kept_logs.query import Batch, Origin, Query, origin_of
from swarmd.lib.tasks import leaves
from swarmd.model.spec import SECOND
from swarmd.ports import Peer, Seconds
from swarmd.ports.bundle import Ports
from swarmd.wire.packed import pack, unpack

#: The text for one run of grep.
BLOCK_BYTES = 4 << 20
#: A block that is not full is searched after this time, so that the manager gets a sign of life.
_BLOCK_S: Seconds = 2.0
MOST_SEARCHES = 8
_READ_BYTES = 64 * 1024
#: The engine's times for a container's start and end may differ a little from those of its first
#: and last line.
_TIME_MARGIN = 60 * SECOND

_Round = list[tuple[Source[bytes], list[bytes]]]


class Searcher:
    """Answers the searches of managers."""

    def __init__(self, ports: Ports, keeper: Keeper) -> None:
        self._ports = ports
        self._keeper = keeper
        self._searches = 0

    async def answer(self, _peer: Peer, payload: bytes) -> AsyncGenerator[bytes]:
        """Answer a manager's `Query` with a stream of `Batch`."""
        async with contextlib.aclosing(self.search(unpack(payload, Query))) as batches:
            async for batch in batches:
                yield pack(batch)

    async def search(self, query: Query) -> AsyncGenerator[Batch]:
        """Yield the matching lines.

        The first batch is empty, and comes at once.  Raises SwarmError.
        """
        if self._searches >= MOST_SEARCHES:
            raise UnavailableError(f"it runs {MOST_SEARCHES} searches already: end one first")
        self._searches += 1
        try:
            yield Batch()
            search = _Search(self._ports, query)
            async with contextlib.aclosing(search.batches(self._keeper)) as batches:
                async for batch in batches:
                    yield batch
        finally:
            self._searches -= 1


class _Block:
    """Rounds of lines, and their texts for grep."""

    def __init__(self) -> None:
        self.rounds: list[_Round] = []
        self.texts: list[bytes] = []
        self.size_bytes = 0

    def add(self, round_lines: _Round) -> None:
        self.rounds.append(round_lines)
        for _, source_lines in round_lines:
            text = b"\n".join([line[TEXT] for line in source_lines])
            self.texts += [text, b"\n"]
            self.size_bytes += len(text) + len(source_lines) * TEXT.start


class _Search:
    """One search."""

    def __init__(self, ports: Ports, query: Query) -> None:
        self._ports = ports
        self._query = query
        self._since = lines.stamp(query.since)
        # "~" sorts after every time.
        self._until = b"~" if query.until is None else lines.stamp(query.until)
        self._streams = (
            lines.STDOUT if query.stdout else b"",
            lines.STDERR if query.stderr else b"",
        )
        self._origins: dict[Source[bytes], Origin] = {}
        #: the errors of this search, as an ordered set
        self._problems: dict[str, None] = {}
        #: the services whose log driver the engine cannot read, as an ordered set
        self._unreadable: dict[str, None] = {}

    async def batches(self, keeper: Keeper) -> AsyncGenerator[Batch]:
        await self._choose_sources(keeper)
        async with contextlib.aclosing(self._search_blocks()) as blocks:
            async for block, numbers in blocks:
                yield Batch()  # a sign of life, even if no line matches
                for batch in self._build_batches(block, numbers):
                    yield batch
                    await asyncio.sleep(0)
        yield Batch(problems=tuple(self._problems), unreadable=tuple(self._unreadable))

    async def _choose_sources(self, keeper: Keeper) -> None:
        """Make a source of each selected task.

        A container is preferred, as the engine has the whole log.
        """
        query = self._query
        try:
            kept_parts = dict(await keeper.parts())
        except OSError as error:
            kept_parts = {}
            self._problems[f"its kept logs cannot be read: {error}"] = None
        for local in keeper.tasks():
            origin = origin_of(local.task, local.spec)
            if local.memory.container_id and query.selects(origin):
                first, last = _find_time_span(local)
                if query.overlaps(first, last):
                    pieces = self._read_container(keeper, origin, local.memory.container_id)
                    self._origins[Source(pieces, lines.stamp(first))] = origin
                    kept_parts.pop(origin.task_id, None)
        for parts in kept_parts.values():
            first = min(part.first for part in parts)
            last = max(part.last for part in parts)
            origin = parts[0].origin
            if query.selects(origin) and query.overlaps(first, last):
                self._origins[Source(self._read_parts(parts), lines.stamp(first))] = origin

    async def _read_container(
        self, keeper: Keeper, origin: Origin, container_id: str
    ) -> AsyncGenerator[list[bytes]]:
        query = self._query
        pieces = lines.from_engine(
            self._ports.engine, container_id, tail=query.tail, since=query.since
        )
        has_lines = False
        try:
            async with contextlib.aclosing(pieces):
                async for piece in pieces:
                    has_lines = True
                    yield piece
                    if piece[0][STAMP] > self._until:
                        break
        except EngineError as error:
            # Fall back on the kept log, unless that would repeat lines.
            parts: Sequence[Part] = ()
            with contextlib.suppress(OSError):  # `_choose_sources` has reported that.
                parts = () if has_lines else (await keeper.parts()).get(origin.task_id, ())
            if error.status == lines.UNREADABLE:
                self._unreadable[origin.service] = None
            elif not parts and error.status not in lines.GONE:
                self._problems[error.message] = None
            async for piece in self._read_parts(parts):
                yield piece

    async def _read_parts(self, parts: Sequence[Part]) -> AsyncGenerator[list[bytes]]:
        tail = self._query.tail
        lines_before_tail = 0 if tail is None else sum(part.lines for part in parts) - tail
        for part in parts:
            skip = max(0, lines_before_tail)
            lines_before_tail -= part.lines
            if skip >= part.lines or not self._query.overlaps(part.first, part.last):
                continue
            try:
                async for piece in self._read_file(part.name):
                    yield piece[skip:]
                    skip = max(0, skip - len(piece))
            except FileNotFoundError:
                pass  # it was dropped meanwhile
            except (OSError, zlib.error) as error:
                self._problems[f"the kept log {part.name} cannot be read: {error}"] = None

    async def _read_file(self, name: str) -> AsyncGenerator[list[bytes]]:
        inflater = zlib.decompressobj(GZIP)
        offset = 0
        rest = b""
        while not inflater.eof:
            data = inflater.unconsumed_tail
            if not data:
                data = await self._ports.log_files.read(name, offset, _READ_BYTES)
                offset += len(data)
            text = inflater.decompress(data, PIECE_BYTES)
            if not (data or text or inflater.eof):
                raise zlib.error("its end is missing")
            piece = (rest + text).split(b"\n")
            rest = piece.pop()
            yield piece
            await asyncio.sleep(0)

    async def _read_blocks(self) -> AsyncGenerator[_Block]:
        now = asyncio.get_running_loop().time
        max_bytes = BLOCK_BYTES if self._query.pattern else PIECE_BYTES
        block = _Block()
        due = now() + _BLOCK_S
        async with contextlib.aclosing(rounds(self._origins, lambda line: line[STAMP])) as merged:
            async for round_lines in merged:
                block.add(round_lines)
                if block.size_bytes >= max_bytes or now() > due:
                    yield block
                    block = _Block()
                    due = now() + _BLOCK_S
        if block.rounds:
            yield block

    async def _search_blocks(self) -> AsyncGenerator[tuple[_Block, Sequence[int]]]:
        """Yield each block with the indexes of its matching lines.

        grep searches one block while the next block is read.
        """
        async with contextlib.aclosing(self._read_blocks()) as blocks:
            block = await anext(blocks, None)
            while block is not None:
                try:
                    async with asyncio.TaskGroup() as group:
                        matching = group.create_task(self._match_block(block))
                        next_block = await anext(blocks, None)
                except ExceptionGroup as errors:
                    raise leaves(errors)[0] from None
                yield block, matching.result()
                block = next_block

    async def _match_block(self, block: _Block) -> Sequence[int]:
        query = self._query
        if not query.pattern:
            return range(
                sum(
                    len(source_lines)
                    for round_lines in block.rounds
                    for _, source_lines in round_lines
                )
            )
        text = b"".join(block.texts)
        block.texts.clear()
        try:
            return await self._ports.log_files.matching(
                query.pattern, text, ignores_case=query.ignores_case
            )
        except OSError as error:
            raise ProgramError(f"grep could not start: {error}") from error

    def _build_batches(self, block: _Block, numbers: Sequence[int]) -> Iterator[Batch]:
        """Yield the block's lines with these indexes as batches, in the order of time."""
        start = 0  # the index in the block of the current source's first line
        position = 0  # how many of `numbers` have been used
        for round_lines in block.rounds:
            matches: list[tuple[int, bytes]] = []
            for index, (_, source_lines) in enumerate(round_lines):
                stop = bisect.bisect_left(numbers, start + len(source_lines), position)
                matching = (source_lines[number - start] for number in numbers[position:stop])
                matches += ((index, line) for line in matching if self._is_wanted(line))
                start += len(source_lines)
                position = stop
            matches.sort(key=lambda pair: pair[1][STAMP])
            origins = tuple(self._origins[source] for source, _ in round_lines)
            size = 0
            first = 0
            for count, (_, line) in enumerate(matches, 1):
                size += len(line)
                if size >= PIECE_BYTES or count == len(matches):
                    yield Batch(origins=origins, lines=tuple(matches[first:count]))
                    size = 0
                    first = count

    def _is_wanted(self, line: bytes) -> bool:
        return self._since <= line[STAMP] <= self._until and line[STREAM] in self._streams


def _find_time_span(local: Local) -> tuple[int, int]:
    """Return the times between which a container has written, as far as the agent knows."""
    container = local.container
    if container is None:
        return 0, 2**63
    has_ended = container.status == "exited" and container.finished_at > 0
    first = max(0, container.started_at - _TIME_MARGIN)
    last = container.finished_at + _TIME_MARGIN if has_ended else 2**63
    return first, last
