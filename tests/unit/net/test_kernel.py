"""The Kernel port on commands that need no privilege."""

import asyncio
import os
import socket
import subprocess
import sys
import threading

import psutil
import pytest

from swarmd.net.kernel import LinuxKernel


async def test_a_command_that_fails_is_an_oserror_with_its_own_words() -> None:
    with pytest.raises(OSError, match="nonesuch"):
        await LinuxKernel().output("ls", "/nonesuch")


async def test_the_output_of_a_command_is_its_standard_output() -> None:
    assert await LinuxKernel().output("printf", "a b") == "a b"


async def test_the_status_of_a_question_is_an_answer_and_no_error() -> None:
    assert await LinuxKernel().run("sh", "-c", "exit 3") == 3


async def test_a_program_that_is_not_installed_is_an_oserror() -> None:
    with pytest.raises(OSError, match="nonesuch-tool is not installed"):
        await LinuxKernel().run("nonesuch-tool")


async def test_a_command_that_hangs_is_killed_and_named() -> None:
    with pytest.raises(TimeoutError, match="sleep 60"):
        await LinuxKernel(command_s=0.05).output("sleep", "60")


@pytest.mark.parametrize("after_ms", [0, 1, 2, 4, 50])
async def test_a_command_ends_with_the_call_that_waits_for_it(after_ms: int) -> None:
    """Shutdown while a command is started, or runs: nothing of ours stays behind."""
    before = psutil.Process().children()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(after_ms / 1000):
            await LinuxKernel().output("sleep", "60")
    assert psutil.Process().children() == before


@pytest.mark.parametrize(
    ("writer", "write"),
    [
        ("_transact", lambda kernel: kernel.nft("add table ip t")),
        ("send_requests", lambda kernel: kernel.ip(["neigh del 192.0.2.1 dev nonesuch0"])),
    ],
)
async def test_a_write_that_was_given_up_while_it_waited_never_runs(monkeypatch, writer, write):
    began, go, written = threading.Event(), threading.Event(), []

    def slowly(*_arguments):
        began.set()
        written.append(go.wait(30))

    monkeypatch.setattr(f"swarmd.net.kernel.{writer}", slowly)
    kernel = LinuxKernel()
    async with asyncio.TaskGroup() as group:
        _, second, _ = (group.create_task(write(kernel)) for _ in range(3))
        await asyncio.to_thread(began.wait, 30)
        second.cancel()
        go.set()
    assert written == [True, True]


async def test_a_batch_without_lines_starts_no_process() -> None:
    kernel = LinuxKernel()
    await kernel.ip(())
    await kernel.bridge(())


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


async def test_a_setting_that_this_kernel_does_not_have_is_left_out() -> None:
    await LinuxKernel().sysctl("net/ipv4/conf/nonesuch0/rp_filter", "2")


_WITHOUT_FILES = """
import os, resource, sys
from swarmd.net.nftables import Nftables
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
from swarmd.net.kernel import LinuxKernel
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


def test_a_held_port_is_refused_to_others_and_to_clients_and_is_free_again() -> None:
    kernel = LinuxKernel()
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with pytest.raises(OSError, match="in use"):
            kernel.hold_port("tcp", port)
    held = kernel.hold_port("tcp", port)
    with pytest.raises(OSError, match="in use"):
        socket.create_server(("127.0.0.1", port))
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port), 5)
    held.close()
    socket.create_server(("127.0.0.1", port)).close()


def test_a_port_is_held_on_addresses_of_one_family() -> None:
    kernel = LinuxKernel()
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as server:
        port = server.getsockname()[1]
        kernel.hold_port("tcp", port).close()
        assert kernel.is_port_served("tcp", port, is_ipv6=True)
        with pytest.raises(OSError, match="in use"):
            kernel.hold_port("tcp", port, is_ipv6=True)


async def test_tasks_that_stop_together_share_a_sweep_of_conntrack(monkeypatch) -> None:
    sweeps = []
    monkeypatch.setattr("swarmd.net.kernel.forget_closed", sweeps.append)
    kernel = LinuxKernel()
    async with asyncio.TaskGroup() as group:
        for address in ("10.0.0.5", "10.0.0.6", "10.0.0.7"):
            group.create_task(kernel.forget_closed([address]))
    assert sweeps == [{"10.0.0.5"}, {"10.0.0.6", "10.0.0.7"}]
