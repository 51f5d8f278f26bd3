"""Limits how much of a disk images may take, and watches the disk during a pull.

The size of a pull is not known beforehand: a manifest has only compressed sizes, and includes
layers that the engine already has. So the disk is measured while the pull runs.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine
from http import HTTPStatus

from swarmd.errors import EngineError, WireError
from swarmd.lib.golang import size_text
from swarmd.ports import DiskSpace, Seconds

#: The reserve: old images are removed to keep this much of a disk free. On a small disk, the
#: reserve is a tenth of the disk.
_RESERVE_BYTES = 2 << 30
#: A pull may use the reserve, because a fail-over may depend on the pull. It is aborted when less
#: than 1/8 of the reserve is free.
_FLOOR_DIVISOR = 8
_WATCH_INTERVAL_S: Seconds = 0.25
#: If too little could be freed, the leader is asked again only after this many intervals.
_RETRY_INTERVALS = 40
_NO_SPACE = "no space left on device"


class NoRoomError(EngineError):
    """An image does not fit, although the node has freed what it may."""


class ArchiveTooLargeError(WireError):
    """The archive of a built image does not fit, although the node has freed what it may."""


def _count_reserve(space: DiskSpace) -> int:
    return min(_RESERVE_BYTES, space.total_bytes // 10)


def count_room(space: DiskSpace) -> int:
    """Return the bytes that images may still take. The result is negative within the reserve."""
    return space.total_bytes - space.used_bytes - _count_reserve(space)


def is_exhausted(space: DiskSpace) -> bool:
    """Whether the disk is so full that a pull must leave the rest for the node's data."""
    return space.total_bytes - space.used_bytes < _count_reserve(space) // _FLOOR_DIVISOR


class PullGuard:
    """Frees room for pulls. `free` removes one image or log, and returns whether it found one."""

    def __init__(
        self, measure: Callable[[], Awaitable[DiskSpace]], free: Callable[[], Awaitable[bool]]
    ) -> None:
        self._measure = measure
        self._free = free

    async def run[T](self, pull: Callable[[], Coroutine[None, None, T]]) -> T:
        """Run `pull`, and return its result. Raises EngineError, also if the image does not fit."""
        try:
            space_before = await self._make_room()
        except OSError:
            # The disk cannot be measured, for example if the engine is in another mount namespace.
            return await pull()
        if is_exhausted(space_before):
            raise _make_refusal(space_before)
        try:
            # The timeout has no deadline. The watcher aborts the pull by making it expire.
            async with asyncio.timeout(None) as pull_timeout, asyncio.TaskGroup() as group:
                watcher = group.create_task(self._watch(pull_timeout))
                try:
                    return await pull()
                except Exception as error:
                    failure = error  # Raise it below, to avoid the group's ExceptionGroup.
                finally:
                    watcher.cancel()
        except TimeoutError:
            raise _make_refusal(space_before) from None
        raise _make_refusal(space_before) if _NO_SPACE in str(failure) else failure

    async def _watch(self, pull_timeout: asyncio.Timeout) -> None:
        """End the pull when the disk is exhausted."""
        intervals_until_retry = 0
        while True:
            await asyncio.sleep(_WATCH_INTERVAL_S)
            intervals_until_retry -= 1
            with contextlib.suppress(EngineError, OSError):
                space = await self._measure()
                if count_room(space) < 0 and (intervals_until_retry <= 0 or is_exhausted(space)):
                    space = await self._make_room()
                    intervals_until_retry = _RETRY_INTERVALS if count_room(space) < 0 else 0
                if is_exhausted(space):
                    pull_timeout.reschedule(0)
                    return

    async def _make_room(self) -> DiskSpace:
        while count_room(space := await self._measure()) < 0 and await self._free():
            pass
        return space


def _make_refusal(space: DiskSpace) -> NoRoomError:
    free = size_text(max(space.total_bytes - space.used_bytes, 0))
    return NoRoomError(
        HTTPStatus.INSUFFICIENT_STORAGE,
        f"the image does not fit into the {free} that are free on this node's disk: free more "
        "there (see `docker system df`), and deploy again",
    )
