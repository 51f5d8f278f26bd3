"""Relays for IPv6 clients follow one another in a network namespace of their own."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.real

_SCRIPT = """
import socket, subprocess, sys, time
from swarmd.ingress.ipv6_relay import main, rules
from swarmd.ingress.ipv6_relay._sockets import has_holder
from swarmd.ingress.marks import RELAY_ENTRY, RELAY_PORT, relay_address

def start():
    code = "from swarmd.ingress.ipv6_relay import main; main._SWEEP_INTERVAL_S = 0.1; main.start()"
    return subprocess.run([sys.executable, "-c", code], stderr=subprocess.DEVNULL).returncode == 0

def until(holds):
    for _ in range(100):
        if holds():
            return
        time.sleep(0.1)
    sys.exit(f"never: {holds}")

subprocess.run(f"ip link set lo up; ip {rules.WAY}", shell=True, check=True)
server, client = (socket.socket(one, socket.SOCK_DGRAM) for one in (socket.AF_INET, socket.AF_INET6))
for one in (server, client):
    one.settimeout(20)
server.bind((RELAY_ENTRY, 8080))
assert start()
client.sendto(b"question", (relay_address(8080), RELAY_PORT))
_, asker = server.recvfrom(99)
assert start()
time.sleep(0.5)  # the first relay must keep its port through several sweeps
server.sendto(b"late answer", asker)
assert client.recv(99) == b"late answer"
main.end()
until(lambda: not has_holder())
until(start)
"""

_ON_DEMAND = """
import asyncio, os, socket, subprocess, sys, uvloop
from swarmd.ingress.ipv6_relay import main, rules
from swarmd.ingress.ipv6_relay._sockets import has_holder
from swarmd.ingress.ipv6_relay.on_demand import OnDemandRelay
from swarmd.ingress.marks import RELAY_ENTRY, RELAY_PORT, relay_address
from swarmd.linux.networking.kernel import LinuxKernel

RELAY = '''
from swarmd.ingress.ipv6_relay import main
main._SWEEP_INTERVAL_S, main._FIRST_CLIENT_TIMEOUT_S, main._NEXT_CLIENT_TIMEOUT_S = 0.1, 1, 2
main.start()
'''

class Kernel(LinuxKernel):
    starts, is_broken = 0, False

    async def run(self, *argv):
        return 1  # no systemd

    async def output(self, *argv):
        if argv[-1] != "relay":
            return await super().output(*argv)
        if self.is_broken:
            raise OSError("no memory")
        self.starts += 1
        return await super().output(sys.executable, "-c", RELAY)

async def until(holds):
    async with asyncio.timeout(30):
        while not holds():
            await asyncio.sleep(0.05)

async def ask():
    reader, writer = await asyncio.open_connection(relay_address(8080), RELAY_PORT)
    try:
        return await asyncio.wait_for(reader.read(), 30)
    finally:
        writer.close()

def answer(_, writer):
    writer.write(b"hello")
    writer.close()

async def take_back(relay):
    async with asyncio.timeout(30):
        while relay._held is None:
            await relay.take_over()
            await asyncio.sleep(0.1)

async def story():
    await asyncio.start_server(answer, RELAY_ENTRY, 8080)
    kernel = Kernel()
    relay = OnDemandRelay(kernel)
    async with relay.running():
        await until(has_holder)  # the route is there, as after a crash
        assert kernel.starts == 0
        assert await asyncio.gather(*(ask() for _ in range(20))) == 20 * [b"hello"]
        await relay.take_over()
        assert (kernel.starts, relay._held) == (1, None)
        await take_back(relay)
        assert (await ask(), kernel.starts) == (b"hello", 2)
        await take_back(relay)

        kernel.is_broken = True
        (error,) = await asyncio.gather(ask(), return_exceptions=True)
        assert isinstance(error, ConnectionError), error
        (error,) = await asyncio.gather(relay.listen(), return_exceptions=True)
        assert str(error) == "no memory"
        kernel.is_broken = False
        await relay.listen()
        await take_back(relay)

        await asyncio.to_thread(main.end)
        assert not has_holder()
        await relay.listen()
    assert (await ask(), kernel.starts) == (b"hello", 4)

    async with relay.running():
        await take_back(relay)
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        server.bind((RELAY_ENTRY, 8080))
        server.settimeout(30)
        client = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
        client.sendto(b"first", (relay_address(8080), RELAY_PORT))
        assert await asyncio.to_thread(server.recv, 99) == b"first"

subprocess.run(f"ip link set lo up; ip {rules.WAY}", shell=True, check=True)
uvloop.run(story())
"""


def run_alone(script):
    # The relays end with the first process of the pid namespace.
    argv = ["unshare", "--net", "--pid", "--fork", "--kill-child", sys.executable, "-c", script]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=120, check=False)
    return done.returncode, done.stderr


def test_a_replaced_relay_forwards_late_answers_and_frees_its_port_when_its_successor_ends():
    assert run_alone(_SCRIPT) == (0, "")


def test_the_relay_runs_only_for_clients_and_loses_none_of_them():
    assert run_alone(_ON_DEMAND) == (0, "could not start the IPv6 relay\n")
