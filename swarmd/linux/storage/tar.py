"""Packs and unpacks a volume with GNU tar, which is confined to the volume."""

import asyncio
import contextlib
import socket
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable

from swarmd.errors import ProgramError
from swarmd.linux import programs
from swarmd.linux.confinement import OldKernel
from swarmd.ports.volumes import ARCHIVED_ATTRIBUTES

_COMMON = (
    "tar",
    "--file=-",
    "--numeric-owner",
    "--blocking-factor=128",
    "--xattrs",
    *(f"--xattrs-include={prefix}*" for prefix in ARCHIVED_ATTRIBUTES),
)
_PACK = (
    *_COMMON,
    "--create",
    "--format=posix",
    "--sparse",
    "--pax-option=delete=atime,delete=ctime",
    "--warning=no-file-ignored",
    ".",
)
_UNPACK = (
    *_COMMON,
    "--extract",
    "--same-owner",
    "--same-permissions",
    "--read-full-records",
    # Read to the end of the input, and not just to the first end of an archive.
    "--ignore-zeros",
    "--warning=no-timestamp",
    "--warning=no-unknown-keyword",
    "--block-number",
)
#: Empties the target of each symbolic link, which the kernel then refuses to create.  So an empty
#: volume gets no link to follow.  Programs run in the C locale, where the dot matches every byte.
_UNPACK_WITHOUT_LINKS = (*_UNPACK, "--transform=s,.*,,RH")
#: tar accepts an archive that is cut off between two files, and a file may end with zeros too.  So
#: tar must have printed this for the last block.
_END_OF_ARCHIVE = b"block %d: ** Block of NULs **"
_BLOCK_BYTES = 512
_FILES_CHANGED = 1
_CHUNK_BYTES = 256 << 10
#: The phrases in tar's errors about `..`, an absolute path, and a path through a link.
_ESCAPES = ("contains '..'", "Removing leading", "Not a directory", "symbolic links")


async def pack(path: str, write: Callable[[bytes], Awaitable[None]], *, is_live: bool) -> None:
    """See `VolumeFiles.pack`."""
    async with _start(path, _PACK) as (pipe, running):
        while chunk := await asyncio.get_running_loop().sock_recv(pipe, _CHUNK_BYTES):
            await write(chunk)
        ended = await running
    if ended.status and not (is_live and ended.status == _FILES_CHANGED):
        raise ProgramError(f"the volume could not be read ({_get_cause(ended)}): try again")


async def unpack(path: str, chunks: AsyncIterator[bytes]) -> None:
    """See `VolumeFiles.unpack`."""
    size = 0
    last_lines = deque[bytes](maxlen=2)
    argv: tuple[str, ...]
    if await programs.can_refuse_links(path):
        argv = _UNPACK
        old_kernel = OldKernel.REFUSE
    else:
        argv = _UNPACK_WITHOUT_LINKS
        old_kernel = OldKernel.RUN
    async with _start(path, argv, last_lines.append, old_kernel) as (pipe, running):
        with contextlib.suppress(ConnectionError):  # If tar has ended early, its errors say why.
            async for chunk in chunks:
                await asyncio.get_running_loop().sock_sendall(pipe, chunk)
                size += len(chunk)
            pipe.shutdown(socket.SHUT_WR)
        ended = await running
    if ended.status or ended.errors:
        raise ProgramError(_explain(_get_cause(ended)))
    last_block = size // _BLOCK_BYTES - 1
    if _END_OF_ARCHIVE % last_block not in map(bytes.strip, last_lines):
        raise ProgramError(_explain("its end is missing"))


def _get_cause(ended: programs.Ended) -> str:
    first_error = next(iter(ended.errors), f"tar {ended.how}")
    return first_error.rpartition("/tar: ")[2]  # without the program's path


def _explain(cause: str) -> str:
    if any(text in cause for text in _ESCAPES):
        return (
            f"the archive has a path that could leave the volume ({cause}): make it with "
            "`tar -C FOLDER --xattrs -cf FILE .`"
        )
    if "Cannot create symlink to ''" in cause:
        return (
            f"this kernel cannot unpack a symbolic link safely ({cause}): leave the link out, or "
            "upgrade to Linux 5.10 or later"
        )
    if "No space left" in cause:
        return f"the engine's disk is full ({cause}): make room, and try again"
    return f"the archive could not be unpacked ({cause}): make it again, or import the folder"


@contextlib.asynccontextmanager
async def _start(
    path: str,
    argv: tuple[str, ...],
    on_line: Callable[[bytes], None] | None = None,
    old_kernel: OldKernel = OldKernel.REFUSE,
) -> AsyncIterator[tuple[socket.socket, Awaitable[programs.Ended]]]:
    """Start tar, and yield a socket to its input and output, and an awaitable for its outcome.

    With `on_line`, the output goes there instead.  tar has ended once the block is left.
    """
    our_end, tar_end = socket.socketpair()

    async def run() -> programs.Ended:
        with tar_end:
            descriptor = tar_end.fileno()
            return await programs.run(
                argv,
                cwd=path,
                stdin=descriptor,
                stdout=on_line or descriptor,
                volumes=[path],
                old_kernel=old_kernel,
            )

    with our_end, tar_end:
        our_end.setblocking(False)
        try:
            async with asyncio.TaskGroup() as group:
                yield our_end, group.create_task(run())
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
