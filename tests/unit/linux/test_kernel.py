"""The Kernel port on commands that need no privilege."""

import asyncio
import socket

import psutil
import pytest

from swarmd.linux.networking.kernel import LinuxKernel
from swarmd.ports.kernel import NoSpareFileError


async def test_a_command_that_fails_is_an_oserror_with_its_own_words() -> None:
    with pytest.raises(OSError, match="nonesuch"):
        await LinuxKernel().output("ls", "/nonesuch")


async def test_the_output_of_a_command_is_its_standard_output() -> None:
    assert await LinuxKernel().output("printf", "a b") == "a b"


async def test_the_status_of_a_question_is_an_answer_and_no_error() -> None:
    assert await LinuxKernel().run("sh", "-c", "exit 3") == 3


async def test_a_program_that_is_not_installed_is_an_oserror(monkeypatch, tmp_path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))  # a folder that cannot be read gives another error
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


async def test_a_batch_without_lines_starts_no_process(monkeypatch, tmp_path) -> None:
    """Without programs on the path, every start fails."""
    monkeypatch.setenv("PATH", str(tmp_path))
    kernel = LinuxKernel()
    for tool, batch in (("ip", kernel.ip), ("bridge", kernel.bridge)):
        await batch(())
        with pytest.raises(OSError, match=f"{tool} is not installed"):
            await batch(["link show"])


async def test_a_setting_that_this_kernel_does_not_have_is_left_out() -> None:
    await LinuxKernel().sysctl("net/ipv4/conf/nonesuch0/rp_filter", "2")


def test_a_held_port_is_refused_to_others_and_to_clients_and_is_free_again() -> None:
    kernel = LinuxKernel()
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with pytest.raises(OSError, match="in use"):
            kernel.hold_port("tcp", port, "0.0.0.0")
    held = kernel.hold_port("tcp", port, "0.0.0.0")
    with pytest.raises(OSError, match="in use"):
        socket.create_server(("127.0.0.1", port))
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port), 5)
    held.close()
    socket.create_server(("127.0.0.1", port)).close()


def test_held_ports_leave_half_of_the_file_descriptors(monkeypatch) -> None:
    kernel = LinuxKernel()
    with kernel.hold_port("udp", 0, "127.0.0.1") as first:
        limit = 2 * (first.fileno() + 1)
        monkeypatch.setattr("resource.getrlimit", lambda _: (limit, limit))
        with pytest.raises(NoSpareFileError):
            kernel.hold_port("udp", 0, "127.0.0.1")
        with pytest.raises(OSError, match="Address already in use"):
            kernel.hold_port("udp", first.getsockname()[1], "127.0.0.1")
    kernel.hold_port("udp", 0, "127.0.0.1").close()


def test_a_port_is_held_on_addresses_of_one_family() -> None:
    kernel = LinuxKernel()
    # A port that is free for IPv6 alone may belong to another test's IPv4 connection.
    with socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=True) as both:
        port = both.getsockname()[1]
    with socket.create_server(("::1", port), family=socket.AF_INET6):
        kernel.hold_port("tcp", port, "0.0.0.0").close()
        assert kernel.is_port_served("tcp", port, "::")
        with pytest.raises(OSError, match="in use"):
            kernel.hold_port("tcp", port, "::")


async def test_tasks_that_stop_together_share_a_sweep_of_conntrack(monkeypatch) -> None:
    sweeps = []
    monkeypatch.setattr("swarmd.linux.networking.kernel.forget_closed", sweeps.append)
    kernel = LinuxKernel()
    async with asyncio.TaskGroup() as group:
        for address in ("10.0.0.5", "10.0.0.6", "10.0.0.7"):
            group.create_task(kernel.forget_closed([address]))
    assert sweeps == [{"10.0.0.5"}, {"10.0.0.6", "10.0.0.7"}]
