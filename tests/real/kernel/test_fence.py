"""A fence closes by itself in a real kernel, for open connections too."""

import asyncio
import contextlib
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from swarmd.agent.fences import build_fence
from swarmd.linux.networking.kernel import LinuxKernel
from swarmd.model.spec import SECOND
from tools.lab.linux import CLONE_NEWNET, setns

pytestmark = pytest.mark.real

ADDRESSES = {"IPv4": ("10.9.0.1", "10.9.0.2", "24"), "IPv6": ("fd00::1", "fd00::2", "64 nodad")}


@contextlib.contextmanager
def namespace():
    argv = ["unshare", "--net", "sh", "-c", "echo; read end"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        yield process.pid


def run_ip(pid, *lines):
    argv = ["nsenter", "-t", str(pid), "-n", "ip", "-batch", "-"]
    subprocess.run(argv, input="\n".join(lines), text=True, check=True)


def call_in(pid, function):
    path = f"/proc/{pid}/ns/net"
    with ThreadPoolExecutor(1, initializer=setns, initargs=(path, CLONE_NEWNET)) as thread:
        return thread.submit(function).result()


@contextlib.contextmanager
def connect(server_pid, client_pid, address):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with (
        call_in(server_pid, lambda: socket.create_server((address, 5432), family=family)) as server,
        call_in(client_pid, lambda: socket.create_connection((address, 5432), 10)) as client,
        server.accept()[0] as accepted,
    ):
        yield client, accepted


def arrives(sender, receiver, within_s):
    sender.send(b"x")
    receiver.settimeout(within_s)
    with contextlib.suppress(TimeoutError):
        return bool(receiver.recv(16))
    return False


@pytest.mark.parametrize("family", ADDRESSES)
async def test_an_open_connection_passes_nothing_once_the_lease_has_ended(family):
    kernel = LinuxKernel()
    (inner, outer, suffix) = ADDRESSES[family]
    with namespace() as task, namespace() as host:
        run_ip(task, f"link add eth0 type veth peer name eth0 netns {host}", "link set lo up")
        for pid, address in ((task, inner), (host, outer)):
            run_ip(pid, f"address add {address}/{suffix} dev eth0", "link set eth0 up")
        await kernel.nft(build_fence(2 * SECOND), pid=task)
        await kernel.nft(build_fence(600 * SECOND), pid=task)
        with connect(task, host, inner) as (client, server):
            await asyncio.sleep(2.5)
            assert arrives(client, server, 10), "the renewal has replaced the first time-out"
            await kernel.nft(build_fence(SECOND), pid=task)
            await asyncio.sleep(1.5)
            assert not arrives(client, server, 1)
            assert not arrives(server, client, 1)
        with connect(task, task, "127.0.0.1") as (client, server):
            assert arrives(client, server, 10), "the task still reaches itself"
