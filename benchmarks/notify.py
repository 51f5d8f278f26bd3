"""How long after a problem's grace time its message arrives, and the memory of an idle manager.

    python -m benchmarks.notify [--rounds 5] [--idle 10]

One manager, and a webhook on its loopback.  In each round a job fails.  The time runs from the first
answer of `/swarmd/problems` that lists it.  The memory is read before the first receiver is added,
and ten seconds after the last message.
"""

import contextlib
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from benchmarks.memory import IDLE_S, mebibytes
from benchmarks.peers import PREFIX, Api, arguments, form, hosts, swarmd_on, until
from swarmd.health.problem import CERTAIN
from swarmd.model.spec import SECOND
from tests.real.receivers import Inbox, webhook
from tools.lab.linux import CLONE_NEWNET, setns


def delay_s(api: Api, inbox: Inbox, name: str) -> float:
    """From the end of the grace time of a job that fails, until its message has arrived."""
    template = {
        "ContainerSpec": {"Image": "busybox:latest", "Command": ["false"]},
        "RestartPolicy": {"Condition": "none"},
    }
    spec = {"Name": name, "TaskTemplate": template, "Mode": {"ReplicatedJob": {}}}
    title = f"the job {name} failed"
    api.ask("POST", "/services/create", spec)
    until(lambda: any(one["Title"] == title for one in api.rows("/swarmd/problems")))
    listed_at = time.perf_counter()
    until(lambda: title in inbox.titles())
    return inbox.letters[-1].at - listed_at - CERTAIN / SECOND


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, rounds=5, idle=IDLE_S)
    with hosts(1) as lab, contextlib.ExitStack() as stack:
        manager = swarmd_on(lab, 1)
        form([manager], managers=1)
        time.sleep(options.idle)
        print(f"idle, without a receiver: {mebibytes(manager)[0]:.1f} MiB")
        there = (f"/run/netns/{PREFIX}1", CLONE_NEWNET)
        with ThreadPoolExecutor(1, initializer=setns, initargs=there) as thread:
            inbox = thread.submit(stack.enter_context, webhook()).result()
            api = manager.api()
        # Apprise's own form: a plain URL needs none of its plugins.
        receiver = {"Name": "ops", "Address": inbox.address.replace("http", "json")}
        api.ask("POST", "/swarmd/receivers", receiver)
        delays = [delay_s(api, inbox, f"job{number}") for number in range(options.rounds)]
        print(
            f"after the grace time: {statistics.median(delays):.1f} s, at most {max(delays):.1f} s"
        )
        time.sleep(options.idle)
        print(f"idle, after the messages: {mebibytes(manager)[0]:.1f} MiB")


if __name__ == "__main__":
    main()
