"""`swarmd up --detach` with a large new layer, against shipping the image to one host by hand.

    python -m benchmarks.up_layer [--rounds 7] [--mebibytes 109] [--python 0]

The layer has `--mebibytes` of the engine's own programs, and one file that changes in each round.  It
lies on busybox, or with `--python 1` on a base image with Python.  A fourth host builds, without
buildx.  swarmd deploys to three managers by a socket, and the task runs on another than the one that
takes the upload.  By hand means `docker build`, `docker save | docker load` into the engine of that
node, `docker rm` and `docker run`.  Both take turns.  The first deployment is not timed.

"Answers" is the time until the published port answers with the new source.  `up` ends when three
nodes have the image.  CPU time is that of all processes in the hosts, and of the commands.
A ratio is the median of the rounds' ratios, with its 95% confidence interval from six rounds on.
"""

import os
import statistics
import sys
import tempfile
from collections import defaultdict
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks.peers import (
    arguments,
    dockerd,
    engine_on,
    form,
    hosts,
    median_ratio,
    sum_processor_s,
    swarmd_on,
)
from benchmarks.up import BUSYBOX_DOCKERFILE, DOCKERFILE, Project, load_python_base, make_variables
from tools.lab.lab import Lab
from tools.lab.linux import CLONE_NEWNET, setns

BASE = "by hand"
UP = "swarmd up --detach"
PLACEMENT = "services: {{web: {{deploy: {{placement: {{constraints: [node.hostname=={host}]}}}}}}}}"
BY_HAND = """set -eo pipefail
docker build --quiet --tag=bare .
docker save bare | docker -H {engine} load
docker -H {engine} rm --force bare
docker -H {engine} run --detach --name=bare --publish={port}:8000 bare
"""


def copy_programs(folder: Path, size: int) -> None:
    """Copy so many bytes of real files.  Random ones would not compress, and zeros too well."""
    for program in sorted(filter(Path.is_file, Path(dockerd()).parent.iterdir())):
        with program.open("rb") as source:
            size -= (folder / program.name).write_bytes(source.read(size))
        if not size:
            return
    raise SystemExit(f"the engine's programs are {size} bytes too small: lower --mebibytes")


def measure(
    lab: Lab, projects: Mapping[str, Project], customer: ThreadPoolExecutor, rounds: int
) -> None:
    answers, ends, cpu = (defaultdict[str, list[float]](list) for _ in range(3))
    sent = {name: project.change(customer)[2] for name, project in projects.items()}
    for _ in range(rounds):
        for name, project in projects.items():
            os.sync()  # or each would wait for the other's writes
            before = sum_processor_s(lab, lab.with_engines())
            took, answered, sent[name] = project.change(customer)
            cpu[name].append(sum_processor_s(lab, lab.with_engines()) - before)
            answers[name].append(answered)
            ends[name].append(took)
    print(f"load {os.getloadavg()[0]:.1f}; medians of {rounds} rounds, in seconds; sent {sent[UP]}")
    for title, times in (("answers", answers), ("ends", ends), ("CPU time", cpu)):
        base, own = (statistics.median(times[name]) for name in (BASE, UP))
        ratio = median_ratio(times[UP], times[BASE])
        print(f"  {title:9} {BASE} {base:6.2f}   {UP} {own:6.2f}   x {ratio}")


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, rounds=7, mebibytes=109, python=0)
    with hosts(4) as lab, tempfile.TemporaryDirectory() as folder:
        nodes = [swarmd_on(lab, number) for number in (1, 2, 3)]
        form(nodes, managers=3)
        own = engine_on(lab, 4)
        target = nodes[1]
        variables = make_variables(folder, own, nodes[0])
        network = f"/run/netns/{own.host}"
        if options.python:
            load_python_base(variables)
        engine = f"unix://{lab.socket_path(target.host)}"
        commands = {
            BASE: ("bash", "-c", BY_HAND.format(engine=engine, port=8080)),
            UP: (sys.executable, "-m", "swarmd", "up", "--detach"),
        }
        dockerfile = (DOCKERFILE if options.python else BUSYBOX_DOCKERFILE).replace(
            "COPY web.py /app/", "COPY . /app/\nCOPY web.py /app/"
        )
        projects = {}
        for port, (name, command) in enumerate(commands.items(), 8080):
            place = Path(folder, f"p{port}")
            projects[name] = Project(place, command, variables, target.address, port, network)
            projects[name].write(dockerfile)
            (place / "compose.override.yaml").write_text(PLACEMENT.format(host=target.host))
            copy_programs(place, options.mebibytes << 20)
        with ThreadPoolExecutor(1, initializer=setns, initargs=(network, CLONE_NEWNET)) as customer:
            measure(lab, projects, customer, options.rounds)


if __name__ == "__main__":
    main()
