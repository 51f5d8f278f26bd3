"""What it costs to count the answers of routes, in CPU time.

    python -m benchmarks.answers [--hosts 3] [--seconds 2] [--rounds 15] [--idle 60]

An idle leader is measured without a route, and with one.  The difference is an upper bound, because
it includes the supervision of the proxy.  The same goes for a leader whose proxy is under full load.

Then two HAProxy processes get load from `wrk` at the same time, so that a drift of the machine's speed
hits both.  One has swarmd's configuration, and the other lacks the rules for the log of requests.
"""

import contextlib
import re
import shutil
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import median

from benchmarks.peers import (
    Member,
    arguments,
    form,
    hosts,
    median_ratio,
    processor_s,
    swarmd_on,
    until,
)
from benchmarks.routes import HOST, SITE, answer, measure_cpu_us, run_variant, run_wrk, update, web
from tests.real.task_routes import route_to_tasks
from tools.lab.lab import Lab


def measure_percent(member: Member, work: Callable[[], object]) -> float:
    """The share of a core that the daemon takes meanwhile."""
    began = time.perf_counter()
    before = processor_s(member)
    work()
    return 100 * (processor_s(member) - before) / (time.perf_counter() - began)


def compare_rules(lab: Lab, folder: Path, tasks: Sequence[str], seconds: int, rounds: int) -> None:
    """Print HAProxy's CPU time for a request with the log, against that without."""
    ports = {"unlogged": 83, "rules": 84}
    script = folder / "request.lua"
    with contextlib.ExitStack() as stack, ThreadPoolExecutor() as threads:
        for variant, port in ports.items():
            stack.enter_context(run_variant(lab, folder / variant, tasks, variant, port))
        measure = partial(measure_cpu_us, lab, script=script, seconds=seconds)
        for method, body in (("GET", "nil"), ("POST", '"order"')):
            script.write_text(f'wrk.method, wrk.body = "{method}", {body}')
            runs = [us for _ in range(rounds) for us in threads.map(measure, ports.values())]
            ratio = median_ratio(runs[1::2], runs[::2])
            print(f"{method}: {median(runs[::2]):.0f} µs; with the log: {ratio}", flush=True)


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, hosts=3, seconds=2, rounds=15, idle=60)
    if not shutil.which("wrk"):
        raise SystemExit("install the package wrk")
    with hosts(options.hosts) as lab, tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        leader, *workers = (swarmd_on(lab, number + 1) for number in range(options.hosts))
        form([leader, *workers], managers=1)
        spec = web(Path(folder))
        leader.api().ask("POST", "/services/create", {**spec, "Labels": {}})
        until(lambda: str(leader.api().rows("/tasks")).count("'State': 'running'") == 2)

        def measure_idle() -> float:
            time.sleep(options.idle / 4)
            return measure_percent(leader, partial(time.sleep, options.idle))

        base = measure_idle()
        update(leader.api(), "web", spec)
        until(lambda: len({answer(lab, SITE) for _ in range(4)} - {""}) == 2)
        print(f"idle leader: {base:.2f}% of a core; with a route: {measure_idle():.2f}%")
        load = partial(run_wrk, lab, "http://127.0.0.1/", max(1, options.idle // 4))
        print(f"while its proxy is under load: {measure_percent(leader, load):.2f}%", flush=True)
        tasks = re.findall(r"'Addresses': \['([\d.]+)/", str(leader.api().rows("/tasks")))
        route_to_tasks(lab, HOST, *tasks)
        compare_rules(lab, Path(folder), tasks, options.seconds, options.rounds)


if __name__ == "__main__":
    main()
