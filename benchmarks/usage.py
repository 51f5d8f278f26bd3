"""What the usage figures cost a node: CPU time for each sample, and memory for a day.

    python -m benchmarks.usage [--containers 100] [--services 10] [--samples 20] [--idle 30]

The services share a network, are published and may scale to zero, so each container has counters
for all of them.  A second process on the node reads what the daemon reads.  For memory, each
container counts as a service of its own, the worst case.
"""

import asyncio
import subprocess
import sys
import time
import tracemalloc
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from benchmarks.peers import (
    Api,
    Member,
    arguments,
    form,
    hosts,
    processor_s,
    running_count,
    sleeper,
    swarmd_on,
    until,
)
from swarmd.ingress.marks import TABLE
from swarmd.linux.meters import LinuxMeters
from swarmd.linux.networking.kernel import LinuxKernel
from swarmd.model import settings
from swarmd.model.ids import ServiceID, TaskID
from swarmd.model.usage import POINTS, STEP_S
from swarmd.usage.collector import SAMPLE_S
from swarmd.usage.recorder import Recorder, Sample, TaskReading

_START_S = 600


def counted(name: str, replicas: int) -> dict[str, object]:
    """A service whose connections and packets are counted.  Its timetable keeps its tasks."""
    spec = sleeper(name, replicas)
    template = spec["TaskTemplate"]
    assert isinstance(template, dict)
    return {
        **spec,
        "Labels": {
            settings.AUTOSCALE: "connections=10",
            settings.TIMETABLE: f"@daily={replicas}",
            settings.MIN: "0",
            settings.MAX: str(max(replicas, 1)),
        },
        "TaskTemplate": {**template, "Networks": [{"Target": "shared"}]},
        "EndpointSpec": {"Ports": [{"TargetPort": 80}]},
    }


def _runs(api: Api, service: str, replicas: int) -> bool:
    return running_count(api, service) == replicas


def _pid(engine: Api, container_id: object) -> int:
    state = engine.record("GET", f"/containers/{container_id}/json")["State"]
    assert isinstance(state, dict)
    return int(state["Pid"])


async def _cpu_s(read: Callable[[int], Awaitable[None]], samples: int) -> float:
    began = time.process_time()
    for number in range(samples):
        await read(number)
        await asyncio.sleep(0.2)  # caches go cold, as between real samples
    return (time.process_time() - began) / samples


async def measure(services: int, samples: int) -> None:
    """Runs inside the host."""
    engine = Api(Path("/run/docker.sock"))
    meters = LinuxMeters()
    recorder = Recorder()
    pids = {str(one["Id"]): _pid(engine, one["Id"]) for one in engine.rows("/containers/json")}
    kernel = LinuxKernel()

    async def cgroups(number: float) -> None:
        tasks = {
            TaskID(i): TaskReading(service_id=ServiceID(i), service_name=i, name=i, reading=reading)
            for i, reading in meters.containers(pids).items()
        }
        assert len(tasks) == len(pids)
        recorder.record(Sample(at=number * SAMPLE_S, host=meters.host(), tasks=tasks))

    async def published(_number: int) -> None:
        assert len(await kernel.counters(TABLE)) >= services

    async def inner(_number: int) -> None:
        found = await kernel.container_counters(TABLE, pids.values())
        assert sum(len(counters) >= services for counters in found.values()) == len(pids)

    costs = {
        "CPU and memory": await _cpu_s(cgroups, samples),
        "counters of published ports": await _cpu_s(published, samples),
        "counters in containers": await _cpu_s(inner, samples),
    }
    print(f"a sample of {len(pids)} containers")
    for what, each in {**costs, "in all": sum(costs.values())}.items():
        print(f"  {what}: {each * 1e3:.1f} ms, {each / SAMPLE_S:.2%} of a core")
    tracemalloc.start()
    await cgroups(POINTS * STEP_S / SAMPLE_S)
    print(f"a day of {len(pids)} services: {tracemalloc.get_traced_memory()[0] / 2**20:.1f} MiB")


def _watch(what: str, node: Member, idle_s: float) -> None:
    time.sleep(2 * SAMPLE_S)  # the last tables are written
    before = processor_s(node)
    time.sleep(idle_s)
    print(f"{what}: {(processor_s(node) - before) / idle_s:.2%} of a core", flush=True)


def main() -> None:
    """Run and print."""
    if sys.argv[1:2] == ["inside"]:
        asyncio.run(measure(*map(int, sys.argv[2:])))
        return
    options = arguments(__doc__, containers=100, services=10, samples=20, idle=30.0)
    replicas = options.containers // options.services
    with hosts(1) as lab:
        node = swarmd_on(lab, 1)
        form([node], managers=1)
        api = node.api()
        api.ask("POST", "/networks/create", {"Name": "shared", "Driver": "overlay"})
        for name in (f"app{number}" for number in range(options.services)):
            api.ask("POST", "/services/create", counted(name, replicas))
            until(partial(_runs, api, name, replicas), _START_S, poll_s=0.5)
        _watch("the whole daemon, which also leads and autoscales", node, options.idle)
        sizes = map(str, (options.services, options.samples))
        inside = [sys.executable, "-m", "benchmarks.usage", "inside", *sizes]
        subprocess.run(lab.command(node.host, inside), check=True)
        api.ask("POST", "/services/create", counted("asleep", 0))
        _watch(
            "the whole daemon while a service is at zero, and counters are polled",
            node,
            options.idle,
        )


if __name__ == "__main__":
    main()
