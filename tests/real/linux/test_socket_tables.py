"""Which sockets make a network namespace busy."""

import subprocess
import sys

import pytest

from swarmd.linux.networking import socket_tables

pytestmark = pytest.mark.real

SCRIPT = """
import os
from socket import *
os.system("ip link set lo up && ip address add 192.0.2.1/32 dev lo")
{}
print("ready", flush=True)
os.read(0, 1)
"""
SERVER = "server = create_server(('', 80));"
DUAL_SERVER = "server = create_server(('', 80), family=AF_INET6, dualstack_ipv6=True);"
CLIENT = "client = create_connection(('192.0.2.1', 80));"
UDP = "udp = socket(type=SOCK_DGRAM);"
CASES = {
    "a server": (SERVER, True),
    "a dual-stack server": (DUAL_SERVER, True),
    "a closed connection": (SERVER + CLIENT + "server.accept()[0].close(); client.close()", True),
    "a health check": (DUAL_SERVER + "check = create_connection(('127.0.0.1', 80))", True),
    "a server and the resolver": (SERVER + UDP + "udp.bind(('127.0.0.11', 53))", True),
    "the resolver alone": ("resolver = create_server(('127.0.0.11', 53))", False),
    "a client that is not accepted yet": (SERVER + CLIENT, False),
    "a client of a dual-stack server": (DUAL_SERVER + CLIENT, False),
    "a client that has sent all": (SERVER + CLIENT + "client.shutdown(SHUT_WR)", False),
    "a UDP server": (SERVER + UDP + "udp.bind(('', 53))", False),
    "too many sockets": ("servers = [create_server(('', 0)) for _ in range(11)]", False),
}


@pytest.mark.parametrize("case", CASES)
def test_only_a_tcp_server_without_clients_is_idle(case, monkeypatch):
    monkeypatch.setattr(socket_tables, "_MAX_SOCKETS", 10)
    code, is_idle = CASES[case]
    argv = ["unshare", "--net", sys.executable, "-c", SCRIPT.format(code)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"ready\n"
        assert socket_tables.is_idle(process.pid) == is_idle
    assert not socket_tables.is_idle(process.pid)
