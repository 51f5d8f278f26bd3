"""Seconds from a surge of load to steady answers, and from zero replicas to the first answer.

    python -m benchmarks.surge [--seconds 40] [--rate 8]

A task takes 0.3 s for a request and refuses others meanwhile.  The service has one task when eight
requests per second begin to arrive.  It is steady from the first of two seconds without a refusal.
Later refusals are counted apart: each new task restarts the round robin, which can cause one.
"""

import itertools
import sys
import tempfile
import time
from datetime import datetime
from pathlib import Path

from benchmarks.peers import arguments, dockerd, hosts
from swarmd.linux.clock import SystemClock
from tests.real.swarm import WEB, RealSwarm

_STEADY_S = 2
_HEALTH = (
    "--health-cmd=wget -qO- 127.0.0.1",
    "--health-start-period=1m",
    "--health-start-interval=500ms",
)
_SERVER = (
    r"mkdir /var/www/cgi-bin; cd /var/www/cgi-bin; printf '#!/bin/sh\necho\n"
    rf"mkdir /busy && sleep 0.3 && rmdir /busy && echo ok\n' >work; chmod +x work; {WEB}"
)
#: Prints when each refused request was sent.
_CLIENT = """
import socket, sys, threading, time
def ask(at):
    try:
        with socket.create_connection((sys.argv[1], 8080), 2) as link:
            link.sendall(b"GET /cgi-bin/work HTTP/1.0\\r\\n\\r\\n")
            if link.makefile().read().endswith("ok\\n"):
                return
    except OSError:
        pass
    sys.stdout.write(f"{at}\\n")
began = time.monotonic()
while (at := time.monotonic() - began) < int(sys.argv[2]):
    threading.Thread(target=ask, args=(at,)).start()
    time.sleep(1 / int(sys.argv[3]))
"""


def main() -> int:
    """Run and print; status 1 if the answers never became steady."""
    options = arguments(__doc__, seconds=40, rate=8)
    seconds = options.seconds
    rate = options.rate
    with hosts(3) as lab, tempfile.TemporaryDirectory() as folder:
        swarm = RealSwarm(lab, Path(dockerd()).with_name("docker"), Path(folder))
        swarm.form(managers=1)
        labels = (f"--label=swarmd.{one}" for one in ("autoscale=connections=1", "min=0", "max=10"))
        create = ("service", "create", "--name=web", "--replicas=0", "--publish=8080:80")
        swarm.docker(1, *create, *labels, *_HEALTH, "busybox", "sh", "-c", _SERVER)
        rules = ["nft", "list", "ruleset"]
        swarm.eventually("the port is open", lambda: "tcp_8080" in lab.run(swarm.host(3), rules))
        began = time.perf_counter()
        lab.run(swarm.host(2), ["curl", "-sf", "-m", "30", f"{swarm.ip(3)}:8080"])
        print(f"from zero to the first answer: {time.perf_counter() - began:.1f} s")
        surge = SystemClock().wall() / 1e9
        said = lab.run(
            swarm.host(2), [sys.executable, "-c", _CLIENT, swarm.ip(3), str(seconds), str(rate)]
        )
        refused = sorted(map(float, said.split()))
        print(f"{len(refused)} requests refused, {len(swarm.running('web'))} tasks in the end")
        started = map(datetime.fromisoformat, swarm.containers("web").values())
        print("tasks started at", *sorted(round(at.timestamp() - surge, 1) for at in started))
        print("requests refused at", *(round(at, 1) for at in refused))
    for last, following in itertools.pairwise([0, *refused, seconds]):
        if following - last >= _STEADY_S:
            print(f"from the surge to steady answers: {last:.1f} s")
            print(f"refused after that: {sum(at > last for at in refused)}")
            return 0
    print("the answers never became steady")
    return 1


if __name__ == "__main__":
    sys.exit(main())
