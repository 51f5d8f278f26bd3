"""The helpers of `test_guards` that other tests use too."""

#: Lets a script open sockets in further namespaces, which end with it.
PRELUDE = """
import ctypes, os, socket, struct, subprocess, sys
libc, NET = ctypes.CDLL(None), 0x40000000
os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])  # keeps the packets in order
host = os.open("/proc/self/ns/net", os.O_RDONLY)
def run(line):
    subprocess.run(line, shell=True, check=True)
def behind(link, lines, *kind):
    assert libc.unshare(NET) == 0
    run(f"ip link add eth0 type veth peer name {link} netns {os.getppid()}")
    run(f"ip link set eth0 up && {lines}")
    made = socket.socket(*kind)
    assert libc.setns(host, NET) == 0
    return made
subprocess.run(["nft", "-f", "-"], input=sys.argv[1].encode(), check=True)
"""
