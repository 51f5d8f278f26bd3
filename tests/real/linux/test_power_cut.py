"""The lab's power cut, on which the tests of dead hosts rely."""

import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tools.lab.linux import CLONE_NEWNET, setns

pytestmark = pytest.mark.real

SERVER = """
import socket
server = socket.create_server(("", 7000))
print(flush=True)
connection, _ = server.accept()
connection.send(b"hello")
connection.recv(1)
"""


def test_a_host_without_power_closes_no_connection(lab):
    host = lab.names()[3]
    client = lab.names()[0]
    lab.poweron(host, client)
    inside = (f"/run/netns/{client}", CLONE_NEWNET)
    with lab.popen(host, [sys.executable, "-c", SERVER], output=subprocess.PIPE) as server:
        server.stdout.readline()
        with ThreadPoolExecutor(1, initializer=setns, initargs=inside) as thread:
            connection = thread.submit(socket.create_connection, (lab.ip(host), 7000), 2).result()
        with connection:
            assert connection.recv(5) == b"hello"
            lab.poweroff(host)
            lab.poweron(host)
            with pytest.raises(TimeoutError):
                connection.recv(1)
