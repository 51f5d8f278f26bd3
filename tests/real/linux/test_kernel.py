"""The Kernel port with the machine's `ip`, `nft` and libnftables."""

import asyncio
import os
import subprocess
import sys
import threading

import pytest

from swarmd.linux.networking.kernel import LinuxKernel

pytestmark = pytest.mark.real


@pytest.mark.parametrize(
    ("writer", "write"),
    [
        ("_transact", lambda kernel: kernel.nft("add table ip t")),
        ("send_requests", lambda kernel: kernel.ip(["neigh del 192.0.2.1 dev nonesuch0"])),
    ],
)
async def test_a_write_that_was_given_up_while_it_waited_never_runs(monkeypatch, writer, write):
    began = threading.Event()
    go = threading.Event()
    written = []

    def slowly(*_arguments):
        began.set()
        written.append(go.wait(30))

    monkeypatch.setattr(f"swarmd.linux.networking.kernel.{writer}", slowly)
    kernel = LinuxKernel()
    async with asyncio.TaskGroup() as group:
        _, second, _ = (group.create_task(write(kernel)) for _ in range(3))
        await asyncio.to_thread(began.wait, 30)
        second.cancel()
        go.set()
    assert written == [True, True]


async def test_every_line_of_a_batch_is_tried_and_a_failure_is_told() -> None:
    kernel = LinuxKernel()
    with pytest.raises(OSError, match="nonesuch0"):
        await kernel.ip(["link show nonesuch0", "link show lo"])


@pytest.mark.parametrize(
    "line", ["link show lo\nlink show lo", "link show lo\n", "link show lo \\"]
)
async def test_what_is_not_one_line_is_no_command_and_the_others_are_tried(line: str) -> None:
    """Whoever put the line break there, and whatever stands behind it."""
    kernel = LinuxKernel()
    with pytest.raises(OSError, match="ip: not run, as it is not one line: 'link show lo"):
        await kernel.ip([line, "link show lo"])
    with pytest.raises(OSError, match="nonesuch0"):
        await kernel.ip([line, "link show nonesuch0"])


_WITHOUT_FILES = """
import os, resource, sys
from swarmd.linux.firewall.nftables import Nftables
nftables = Nftables()
first = os.open("/dev/null", os.O_RDONLY)
resource.setrlimit(resource.RLIMIT_NOFILE, (first + int(sys.argv[1]), 4096))
try:
    nftables.run("add table")
except OSError as error:
    print(error)
# To end a thread at exit, the C library opens a file.
resource.setrlimit(resource.RLIMIT_NOFILE, (4096, 4096))
"""


@pytest.mark.parametrize("free", range(1, 5))
def test_a_daemon_without_free_files_is_not_ended_by_the_library(free: int) -> None:
    """Where it gets no socket, libnftables calls exit()."""
    command = [sys.executable, "-c", _WITHOUT_FILES, str(free)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout.startswith(("[Errno 24] Too many open files", "nft: "))


_WITH_MANY_FILES = """
import asyncio, os, resource
from swarmd.linux.networking.kernel import LinuxKernel
resource.setrlimit(resource.RLIMIT_NOFILE, (2048, 4096))
held = [os.open("/dev/null", os.O_RDONLY) for _ in range(1100)]
asyncio.run(LinuxKernel().nft("add table inet crowded"))
"""


def test_a_daemon_with_a_thousand_connections_is_not_ended_by_the_library() -> None:
    """It waits by select(), which aborts at descriptor 1024: a process of `nft` does it instead."""
    command = ["unshare", "--map-root-user", "--net", sys.executable, "-c", _WITH_MANY_FILES]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (0, "")


async def test_a_transaction_that_cannot_be_read_is_told_in_nft_s_words() -> None:
    """By the library, and by the program where there is none."""
    kernel = LinuxKernel()
    with pytest.raises(OSError, match="syntax error, unexpected newline"):
        await kernel.nft("add table\n")
    kernel._nftables = None
    with pytest.raises(OSError, match="syntax error, unexpected newline"):
        await kernel.nft("add table\n")


async def test_the_tables_of_a_process_that_is_gone_are_not_looked_for() -> None:
    with pytest.raises(ProcessLookupError, match=f"{2**22 + 1} is gone"):
        await LinuxKernel().nft("", pid=2**22 + 1)


async def test_a_process_in_the_hosts_own_network_is_no_container() -> None:
    """The number of a container's process that has ended was given to another."""
    with pytest.raises(ProcessLookupError, match="not in a container's network"):
        await LinuxKernel().nft("", pid=os.getpid())
