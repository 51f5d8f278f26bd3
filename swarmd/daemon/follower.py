"""Runs `swarmd follower`, the process that deploys the new commits of a git branch.

The process gets a temporary unix socket.  On that socket the daemon serves its API, limited to the
rights of the follower's API token.
"""

import asyncio
import contextlib
import tempfile
from collections.abc import Callable
from pathlib import Path

import msgspec

from swarmd.defaults import FOLLOWER_SOCKET
from swarmd.errors import ProgramError
from swarmd.linux import programs
from swarmd.linux.background import own_command
from swarmd.ports.follower import FollowerJob, FollowerResult

#: In its own PID namespace, the follower can signal no other process, and git ends with it.
_UNSHARE = ("unshare", "--pid", "--fork", "--kill-child", "--")


async def run_follower(
    job: FollowerJob, make_protocol: Callable[[], asyncio.Protocol]
) -> FollowerResult:
    """See `Follower.run`.  `make_protocol` serves one of the process's connections."""
    try:
        with tempfile.TemporaryDirectory(prefix="swarmd-follower-", dir="/run") as folder:
            path = Path(folder, Path(FOLLOWER_SOCKET).name)
            server = await asyncio.get_running_loop().create_unix_server(make_protocol, str(path))
            with contextlib.closing(server):
                return await _run_process(job, path)
    except (OSError, msgspec.DecodeError) as error:
        raise ProgramError(f"the follower could not run: {error}") from error


async def _run_process(job: FollowerJob, socket_path: Path) -> FollowerResult:
    output: list[bytes] = []
    with programs.in_memory(msgspec.json.encode(job)) as stdin:
        argv = (*_UNSHARE, *own_command("follower", str(socket_path)))
        result = await programs.run(argv, stdin=stdin.fileno(), stdout=output.append)
    if result.status:
        raise ProgramError(result.errors[-1] if result.errors else f"the follower {result.how}")
    return msgspec.json.decode(b"".join(output), type=FollowerResult)
