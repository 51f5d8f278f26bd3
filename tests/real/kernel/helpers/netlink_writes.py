"""The helpers of `test_netlink_writes` that other tests use too."""

import contextlib
import os
import subprocess

from swarmd.linux.firewall.nft_sockets import inside


@contextlib.contextmanager
def new_namespace():
    argv = ["unshare", "--net", "sh", "-c", "echo; read end"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        namespace = os.open(f"/proc/{process.pid}/ns/net", os.O_RDONLY)
    try:
        with inside(namespace):
            yield
    finally:
        os.close(namespace)


def run(command, text=""):
    return subprocess.check_output(["sh", "-ec", command], input=text, text=True)
