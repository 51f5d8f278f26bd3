"""What the usage figures cost a node: CPU time for each sample, and memory for a day.

    python -m benchmarks.usage [--containers 100]

Real containers are sampled inside their host.  Each counts as a service of its own, the worst case.
"""

import subprocess
import sys
import time
import tracemalloc
from pathlib import Path

from benchmarks.peers import IMAGE, Api, arguments, hosts
from swarmd.daemon.measuring import SAMPLE_S
from swarmd.model.ids import ServiceID, TaskID
from swarmd.net.meters import LinuxMeters
from swarmd.usage.recorder import Recorder, Sample, TaskReading
from swarmd.usage.reports import POINTS, STEP_S

SAMPLES = 20


def started(engine: Api) -> tuple[str, int]:
    """The ID and the pid of a new container."""
    body = {"Image": IMAGE, "Cmd": ["sleep", "1000"], "HostConfig": {"NetworkMode": "none"}}
    container_id = str(engine.record("POST", "/containers/create", body)["Id"])
    engine.ask("POST", f"/containers/{container_id}/start")
    state = engine.record("GET", f"/containers/{container_id}/json")["State"]
    assert isinstance(state, dict)
    return container_id, state["Pid"]


def measure(count: int) -> None:
    """Runs inside the host."""
    engine, meters, recorder = Api(Path("/run/docker.sock")), LinuxMeters(), Recorder()
    pids = dict(started(engine) for _ in range(count))

    def sample(at: float) -> None:
        tasks = {
            TaskID(i): TaskReading(service_id=ServiceID(i), service_name=i, name=i, reading=reading)
            for i, reading in meters.containers(pids).items()
        }
        assert len(tasks) == count
        recorder.record(Sample(at=at, host=meters.host(), tasks=tasks))

    began = time.process_time()
    for number in range(SAMPLES):
        sample(number * SAMPLE_S)
        time.sleep(0.2)  # caches go cold, as between real samples
    each = (time.process_time() - began) / SAMPLES
    print(f"a sample of {count} containers: {each * 1e3:.1f} ms, {each / SAMPLE_S:.2%} of a core")
    tracemalloc.start()
    sample(POINTS * STEP_S)
    print(f"a day of {count} services: {tracemalloc.get_traced_memory()[0] / 2**20:.1f} MiB")


def main() -> None:
    """Run and print."""
    if sys.argv[1:2] == ["inside"]:
        measure(int(sys.argv[2]))
        return
    options = arguments(__doc__, containers=100)
    with hosts(1) as lab:
        inside = [sys.executable, "-m", "benchmarks.usage", "inside", str(options.containers)]
        subprocess.run(lab.command(f"{lab.prefix}1", inside), check=True)


if __name__ == "__main__":
    main()
