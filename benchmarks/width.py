"""What each daily command costs the leader among many services, beside Swarm mode.

    python -m benchmarks.width [--services 3000] [--rounds 3] [--idle 30] [--history 4]

Each swarm has a drained manager and a worker.  It is filled with copies of `width.yml`, to a
hundredth, a tenth and all of `--services`.  One more service runs two tasks, which have been
replaced `--history` times.

A figure is the median of the CPU milliseconds of the manager's daemons, from the command's start
until they are calm again: the engine alone, or swarmd with its engine.  `ratio` compares the two
under the same `docker` command.  `turn` is the most CPU time that swarmd took while a trivial
request waited, in a round of its own.  That may span two turns of its loop.  The rows `idle` are
milliseconds for each second, so 10 is 1% of a core.
"""

import json
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

from benchmarks import peers
from benchmarks.peers import Member
from tools.lab.lab import Lab

_STACK_FILE = Path(__file__).with_suffix(".yml")
_STACK_SERVICES = 10
_DEPLOY = "stack deploy --detach --resolve-image never -c {file} probe"
#: In the order in which they run.  Together they leave the swarm as it was.
COMMANDS = {
    "service ls": "service ls",
    "service ps": "service ps web",
    "service inspect, by name": "service inspect web",
    "service inspect, by short id": "service inspect {short_id}",
    "service logs": "service logs --tail 10 web",
    "service create": "service create --detach --no-resolve-image --name new --replicas 0 "
    "--network copy0x_back busybox",
    "service update": "service update --detach --env-add ROUND={round} new",
    "service scale": "service scale --detach copy0x_api={replicas}",
    "service rm": "service rm new",
    "stack deploy, new": _DEPLOY,
    "stack deploy, unchanged": _DEPLOY,
    "stack ls": "stack ls",
    "stack services": "stack services probe",
    "stack ps": "stack ps probe",
    "stack rm": "stack rm probe",
    "node ls": "node ls",
    "node ps": "node ps {worker}",
    "node update": "node update --label-add round={round} {worker}",
    "swarm update": "swarm update --task-history-limit {limit}",
    "network ls": "network ls",
    "network create": "network create --driver overlay new",
    "network inspect": "network inspect new",
    "network rm": "network rm new",
    "secret create": "secret create new {file}",
    "secret ls": "secret ls",
    "secret rm": "secret rm new",
}
#: Swarm mode has none of these.
OWN_COMMANDS = {
    "status": "status",
    "history": "history",
    "stack plan": "stack plan --resolve-image never -c {file} probe",
    "whatif": "whatif --any-down",
}
#: The exit status of these tells that services wait, or that a plan has changes.
_WITH_FINDINGS = ("status", "stack plan", "whatif")
#: The daemons are calm once they take less than this share of a core in one look.
_CALM_SHARE = 0.04
_LOOK_S = 0.15
_CALM_TIMEOUT_S = 120


def read_cpu_s(pids: Sequence[int]) -> float:
    """The CPU time of these processes, by the clocks that `clock_getcpuclockid` would return."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


class Swarm:
    """A manager and a worker, of swarmd or of the engine itself."""

    def __init__(self, lab: Lab, manager: Member, worker: Member) -> None:
        self._lab = lab
        self.manager = manager
        self.worker = worker
        self.stacks = 1
        self._round = 0

    def list_pids(self, member: Member) -> list[int]:
        """The daemons of a node."""
        pids = {member.process.pid(), self._lab.engine(member.host).pid()}
        return [pid for pid in pids if pid]

    def run(self, program: Sequence[str], command: str) -> None:
        """Run a command at the manager."""
        argv = [*program, "-H", f"unix://{self.manager.process.socket_path}", *command.split()]
        result = subprocess.run(argv, capture_output=True, text=True, check=False)
        if result.returncode and not command.startswith(_WITH_FINDINGS):
            raise SystemExit(f"{' '.join(argv)}: {result.stderr}")

    def prepare(self, docker: Sequence[str], history: int) -> None:
        """Form the swarm, with the running service and the first copy of the stack."""
        peers.form([self.manager, self.worker], managers=1)
        self.run(docker, f"node update --availability drain {self.manager.host}")
        self.run(docker, _DEPLOY.format(file=_STACK_FILE).replace("probe", "copy0x"))
        api = self.manager.api()
        api.ask("POST", "/services/create", peers.sleeper("web", 2))
        for _ in range(history):
            peers.until(lambda: peers.running_count(api, "web") == 2)
            self.run(docker, "service update --detach --update-parallelism 0 --force web")
            peers.until(
                lambda: "completed" in str(api.record("GET", "/services/web").get("UpdateStatus"))
            )

    def fill(self, services: int) -> None:
        """Copy the first stack's networks and services, until there are so many services."""
        api = self.manager.api()
        of_first = quote(json.dumps({"label": ["com.docker.stack.namespace=copy0x"]}))
        networks = api.rows(f"/networks?filters={of_first}")
        specs = json.dumps(
            [service["Spec"] for service in api.rows(f"/services?filters={of_first}")]
        )
        while self.stacks * _STACK_SERVICES < services:
            stack = f"copy{self.stacks}x"
            copies = specs
            for network in networks:
                name = str(network["Name"]).replace("copy0x", stack)
                labels = {"com.docker.stack.namespace": stack}
                body = {"Name": name, "Driver": "overlay", "Labels": labels}
                created = api.record("POST", "/networks/create", body)
                copies = copies.replace(str(network["Id"]), str(created["Id"]))
            # The copies share the first one's secret and config.
            copies = copies.replace("copy0x", stack).replace(f"{stack}_password", "copy0x_password")
            for spec in json.loads(copies.replace(f"{stack}_settings", "copy0x_settings")):
                api.ask("POST", "/services/create", spec)
            self.stacks += 1
        self.await_calm()

    def await_calm(self) -> float:
        """Return the manager's CPU time at the moment from which it was calm."""
        pids = self.list_pids(self.manager)
        deadline = time.perf_counter() + _CALM_TIMEOUT_S
        while time.perf_counter() < deadline:
            before = read_cpu_s(pids)
            time.sleep(_LOOK_S)
            if read_cpu_s(pids) - before < _CALM_SHARE * _LOOK_S:
                return before
        raise SystemExit(f"{self.manager.host} does not come to rest")

    def begin_round(self, commands: dict[str, str]) -> Iterator[tuple[str, str]]:
        """Yield each title and command, with values that differ from the last round's."""
        self._round += 1
        values = {
            "file": _STACK_FILE,
            "short_id": str(self.manager.api().record("GET", "/services/web")["ID"])[:12],
            "worker": self.worker.host,
            "round": self._round,
            "replicas": 1 + self._round % 2,
            "limit": 5 + self._round % 2,
        }
        for title, command in commands.items():
            yield title, command.format_map(values)

    def measure_cost(self, program: Sequence[str], command: str) -> float:
        """The manager's CPU seconds for the command."""
        before = read_cpu_s(self.list_pids(self.manager))
        self.run(program, command)
        return self.await_calm() - before

    def measure_turn(self, program: Sequence[str], command: str) -> float:
        """The most CPU seconds of the daemon during one trivial request beside the command."""
        api = self.manager.api()
        pid = self.manager.process.pid()
        assert pid
        longest = 0.0
        with ThreadPoolExecutor(1) as thread:
            running = thread.submit(self.run, program, command)
            busy_at = time.perf_counter()
            while not running.done() or time.perf_counter() - busy_at < _LOOK_S:
                before = read_cpu_s([pid])
                time.sleep(0.005)
                api.ask("GET", "/info?only=swarm")
                took = read_cpu_s([pid]) - before
                longest = max(longest, took)
                if took > _CALM_SHARE * _LOOK_S or not running.done():
                    busy_at = time.perf_counter()
            running.result()
        return longest


def measure_rounds(
    swarm: Swarm,
    measure: Callable[[Sequence[str], str], float],
    program: Sequence[str],
    commands: dict[str, str],
    rounds: int,
) -> dict[str, float]:
    """The median of each command's figures, in milliseconds."""
    figures: dict[str, list[float]] = {title: [] for title in commands}
    for _ in range(rounds):
        for title, command in swarm.begin_round(commands):
            figures[title].append(1e3 * measure(program, command))
    return {title: statistics.median(values) for title, values in figures.items()}


def print_commands(ours: Swarm, theirs: Swarm, docker: Sequence[str], rounds: int) -> None:
    """Print a row for each command."""
    swarmd = (sys.executable, "-m", "swarmd")
    all_commands = COMMANDS | OWN_COMMANDS
    base = measure_rounds(theirs, theirs.measure_cost, docker, COMMANDS, rounds)
    by_docker = measure_rounds(ours, ours.measure_cost, docker, COMMANDS, rounds)
    by_swarmd = measure_rounds(ours, ours.measure_cost, swarmd, all_commands, rounds)
    turns = measure_rounds(ours, ours.measure_turn, swarmd, all_commands, 1)
    for title in all_commands:
        compared = " " * 26
        if title in base:
            ratio = by_docker[title] / base[title]
            compared = f"{base[title]:10.1f} {by_docker[title]:8.1f} {ratio:6.2f}"
        print(f"{title:30} {compared} {by_swarmd[title]:8.1f} {turns[title]:6.1f}", flush=True)


def print_idle(ours: Swarm, theirs: Swarm, seconds: float) -> None:
    """Print what the nodes take while nothing happens."""
    nodes = {
        "idle manager": (theirs.list_pids(theirs.manager), ours.list_pids(ours.manager)),
        "idle worker": (theirs.list_pids(theirs.worker), ours.list_pids(ours.worker)),
    }
    before = {title: [read_cpu_s(pids) for pids in pair] for title, pair in nodes.items()}
    time.sleep(seconds)
    for title, pair in nodes.items():
        base, own = (
            1e3 * (read_cpu_s(pids) - start) / seconds
            for pids, start in zip(pair, before[title], strict=True)
        )
        print(f"{title:30} {base:10.1f} {own:8.1f} {own / base:6.2f}", flush=True)


def main() -> None:
    """Run and print."""
    options = peers.arguments(__doc__, services=3_000, rounds=3, idle=30.0, history=4)
    docker = (str(Path(peers.dockerd()).with_name("docker")),)
    with peers.hosts(4) as lab:
        ours = Swarm(lab, peers.swarmd_on(lab, 1), peers.swarmd_on(lab, 2))
        theirs = Swarm(lab, peers.engine_on(lab, 3), peers.engine_on(lab, 4))
        for swarm in (ours, theirs):
            swarm.prepare(docker, options.history)
        sizes = {max(_STACK_SERVICES, options.services // share) for share in (100, 10, 1)}
        for size in sorted(sizes):
            for swarm in (ours, theirs):
                swarm.fill(size)
            heading = f"{'Swarm mode':>10} {'docker':>8} {'ratio':>6} {'swarmd':>8} {'turn':>6}"
            print(f"{f'{size} services, CPU ms':30} {heading}")
            print_commands(ours, theirs, docker, options.rounds)
            print_idle(ours, theirs, options.idle)


if __name__ == "__main__":
    main()
