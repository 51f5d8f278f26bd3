"""`swarmd up --detach` against `docker compose up --build --detach`, with one changed file and with none.

    python -m benchmarks.up [--rounds 7] [--nodes 3] [--python 1] [--large 1000]

The project is one web app with one replica, on a base image with Python.  One host's engine builds
for both, with the builder that needs no buildx, and runs Compose's container.  swarmd deploys to
other hosts, all managers, by a socket.  Both commands end when the new container runs.  A second
project has plain `swarmd up`, which also watches the task for 5 s; Compose has nothing like it.
A third has `swarmd up --detach` on a base with `--large` more MB of random bytes, and needs about
ten times as much disk; 0 leaves it out.  The commands run in the building host's network, as on a laptop.
All take turns in each round.  The first deployment is not timed.  `--python 0` builds on busybox.

"Answers" is the time until the published port answers with the new source.  "The build's check" is
`docker build` alone, from its cache.  The bytes are those that `up` reports: the body of its upload.
A ratio is the median of the rounds' ratios, with its 95% confidence interval from six rounds on.
"""

import http.client
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from benchmarks.peers import (
    Member,
    arguments,
    dockerd,
    engine_on,
    form,
    hosts,
    median_ratio,
    swarmd_on,
    until,
)
from tools.images import bases, oci
from tools.lab.linux import CLONE_NEWNET, setns

COMPOSE = "services:\n  web: {{build: ., ports: ['{port}:8000']}}\n"
DOCKERFILE = """FROM base
COPY web.py /app/
CMD ["gunicorn", "--chdir=/app", "--bind=0.0.0.0:8000", "web:application"]
"""
BUSYBOX_DOCKERFILE = """FROM busybox
COPY web.py /app/index.html
STOPSIGNAL SIGKILL
CMD ["httpd", "-f", "-p", "8000", "-h", "/app"]
"""
SOURCE = """def application(request, start_response):
    start_response("200 OK", [])
    return [b"{text}"]
"""
BASE = "docker compose"
CHECK = "the build's check"
SMALL = "swarmd up --detach"
LARGE = "up --detach, large base"
LARGE_DOCKERFILE = """FROM {base}
RUN dd if=/dev/urandom of=/large bs=1000000 count={megabytes} iflag=fullblock
"""


@dataclass(frozen=True)
class Project:
    """A folder, the command that deploys it, and where it answers."""

    folder: Path
    command: Sequence[str]
    variables: Mapping[str, str]
    address: str
    port: int
    #: the path of the network namespace in which commands run
    network: str

    def write(self, dockerfile: str) -> None:
        """All files but the source."""
        self.folder.mkdir()
        (self.folder / "compose.yaml").write_text(COMPOSE.format(port=self.port))
        (self.folder / "Dockerfile").write_text(dockerfile)

    def run(self, *command: str) -> tuple[float, str]:
        """The seconds that a command took, and what it printed."""
        began = time.perf_counter()
        done = subprocess.run(
            ["nsenter", f"--net={self.network}", *command],
            cwd=self.folder,
            env=self.variables,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            raise SystemExit(done.stdout + done.stderr)
        return time.perf_counter() - began, done.stdout

    def change(self, customer: ThreadPoolExecutor) -> tuple[float, float, str]:
        """Deploy a new source: seconds until the command ends and until it answers; what was sent."""
        text = f"{self.folder.name} {time.time_ns()}"
        (self.folder / "web.py").write_text(SOURCE.format(text=text))
        answers = customer.submit(until, lambda: text in self._answer(), 300, 0.05)
        took, said = self.run(*self.command)
        sent = "".join(re.findall(r"Shipped web: (.*B),", said))
        return took, answers.result(), sent + ", by docker save" * ("docker save" in said)

    def _answer(self) -> str:
        with closing(http.client.HTTPConnection(self.address, self.port, timeout=0.2)) as asked:
            asked.request("GET", "/")
            return asked.getresponse().read().decode()


def measure(projects: Mapping[str, Project], customer: ThreadPoolExecutor, rounds: int) -> None:
    ends, answers, same = (defaultdict[str, list[float]](list) for _ in range(3))
    sent = {}
    for name, project in projects.items():
        if first := project.change(customer)[2]:
            print(f"{name}: the first deployment sent {first}")
    for _ in range(rounds):
        for name, project in projects.items():
            took, answered, sent[name] = project.change(customer)
            ends[name].append(took)
            answers[name].append(answered)
            same[name].append(project.run(*project.command)[0])
        same[CHECK].append(projects[BASE].run("docker", "build", ".")[0])
    print(f"load {os.getloadavg()[0]:.1f}; medians of {rounds} rounds, in seconds")
    for title, times in (("one file changed: ends", ends), ("answers", answers)):
        print(title)
        for name, taken in times.items():
            ratio = median_ratio(taken, times[BASE])
            print(f"  {name:28} {statistics.median(taken):6.2f}   x {ratio}   {sent[name]}")
    if LARGE in answers:
        more = [large - small for large, small in zip(answers[LARGE], answers[SMALL], strict=True)]
        print(f"  {'the large base adds':28} {statistics.median(more):6.2f}")
    print("nothing changed: ends, and beyond the build's check (median, most)")
    for name, taken in same.items():
        more = [one - check for one, check in zip(taken, same[CHECK], strict=True)]
        print(
            f"  {name:28} {statistics.median(taken):6.2f} {statistics.median(more):6.2f} {max(more):6.2f}"
        )


def build_large_base(dockerfile: str, megabytes: int, variables: Mapping[str, str]) -> str:
    """Add a large layer to the Dockerfile's base, and return the Dockerfile that builds on that."""
    base, _, steps = dockerfile.removeprefix("FROM ").partition("\n")
    text = LARGE_DOCKERFILE.format(base=base, megabytes=megabytes).encode()
    command = ["docker", "build", "--network=none", "--tag=large", "-"]
    subprocess.run(command, input=text, env=variables, capture_output=True, check=True)
    return f"FROM large\n{steps}"


def make_variables(home: str, builder: Member, manager: Member) -> dict[str, str]:
    """The environment of the commands."""
    return {
        "PATH": f"{Path(dockerd()).parent}:{os.environ['PATH']}",
        "HOME": home,
        "DOCKER_HOST": f"unix://{builder.process.socket_path}",
        "DOCKER_BUILDKIT": "0",
        "COMPOSE_BAKE": "false",
        "SWARMD_HOST": f"unix://{manager.process.socket_path}",
    }


def load_python_base(variables: Mapping[str, str]) -> None:
    """Give the building engine the image `base`."""
    base = oci.archive(bases.python(), "base:latest")
    subprocess.run(["docker", "load"], input=base, env=variables, capture_output=True, check=True)


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, rounds=7, nodes=3, python=1, large=1000)
    with hosts(options.nodes + 1) as lab, tempfile.TemporaryDirectory() as folder:
        nodes = [swarmd_on(lab, number + 1) for number in range(options.nodes)]
        form(nodes, managers=options.nodes)
        own = engine_on(lab, options.nodes + 1)
        variables = make_variables(folder, own, nodes[0])
        if options.python:
            load_python_base(variables)
        up = (sys.executable, "-m", "swarmd", "up")
        kinds = {
            BASE: (("docker-compose", "up", "--build", "--detach"), own),
            SMALL: ((*up, "--detach"), nodes[0]),
            "swarmd up": (up, nodes[0]),
        }
        dockerfiles = dict.fromkeys(kinds, DOCKERFILE if options.python else BUSYBOX_DOCKERFILE)
        if options.large:
            kinds[LARGE] = kinds[SMALL]
            dockerfiles[LARGE] = build_large_base(dockerfiles[SMALL], options.large, variables)
        projects = {}
        network = f"/run/netns/{own.host}"
        for port, (name, (command, member)) in enumerate(kinds.items(), 8080):
            projects[name] = Project(
                Path(folder, f"p{port}"), command, variables, member.address, port, network
            )
            projects[name].write(dockerfiles[name])
        namespace = (network, CLONE_NEWNET)
        with ThreadPoolExecutor(1, initializer=setns, initargs=namespace) as customer:
            measure(projects, customer, options.rounds)


if __name__ == "__main__":
    main()
