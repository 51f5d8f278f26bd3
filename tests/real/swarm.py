"""A swarm of real daemons on a lab's hosts, driven by the unmodified docker CLI."""

import http.client
import json
import shutil
import subprocess
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote

from tests.real.polling import attempts
from tools.lab.lab import Lab, LabError
from tools.lab.swarmd import HostSwarmd
from tools.lab.unix_http import call
from tools.lab.waits import stretch

NODES = 3
COMMAND_S = 120.0
#: Ten times what most things take on an idle machine.
LONGEST_S = 60.0
_CALL_S = 30.0
#: Image and command of a process that ends at once when it is asked to.
SLEEP = ("busybox", "sh", "-c", "trap 'exit 0' TERM; sleep 1000000 & wait")
#: A page with the container's name; it ends at once, too, which a bare httpd as process 1 does not.
WEB = "hostname > /var/www/index.html; trap 'exit 0' TERM; httpd -f -p 80 -h /var/www & wait"
#: A flag of `service create`: the command watches the running tasks for one second, and not for five.
BRIEFLY = "--update-monitor=1s"


class Running(NamedTuple):
    """A task that runs, and where."""

    task_id: str
    #: number of the host
    place: int
    container_id: str


class DockerError(Exception):
    """A docker command failed; its standard error."""


class RealSwarm:
    """The first hosts of a lab with a swarmd each; nothing is initialised or joined yet.

    `docker` is the CLI's path.  Numbers of hosts start with 1.
    """

    def __init__(self, lab: Lab, docker: Path, folder: Path, *, nodes: int = NODES) -> None:
        self.lab = lab
        self._docker = docker
        self._folder = folder
        self.numbers = range(1, nodes + 1)
        self.daemons = {number: HostSwarmd(lab, self.host(number)) for number in self.numbers}

    def host(self, number: int) -> str:
        """The lab's name of a host, which is its node's hostname."""
        return f"{self.lab.prefix}{number}"

    def ip(self, number: int) -> str:
        """Its address on the underlay."""
        return self.lab.ip(self.host(number))

    def ipv6(self, number: int) -> str:
        """Its IPv6 address there, once `add_ipv6` was called; the client outside has one too."""
        return f"2001:db8:77::{number}"

    def add_ipv6(self) -> None:
        """Give all hosts such an address; it is gone with their next power failure."""
        for number in (*self.numbers, self.numbers[-1] + 1):
            own = f"{self.ipv6(number)}/64"
            self.lab.run(self.host(number), ["ip", "addr", "replace", own, "dev", "eth0", "nodad"])

    # -- life

    def power_off(self) -> None:
        """All hosts of the lab that have an engine, also those that are not part of this swarm."""
        if on := [host for host in self.lab.with_engines() if self.lab.init_pid(host) is not None]:
            self.lab.poweroff(*on)

    def reset(self) -> None:
        """These hosts on, engines up and without containers or volumes, no daemon and no state of one.

        A power failure is the surest broom: no process, link or rule outlives it.  An engine that
        was making a network keeps it without listing it, so its notes of networks go as well.
        """
        hosts = [self.host(number) for number in self.numbers]
        self.lab.heal(*hosts)
        self.power_off()
        for host in hosts:
            shutil.rmtree(self.lab.host_folder(host) / "swarmd", ignore_errors=True)
            (self.lab.host_folder(host) / "swarmd.log").unlink(missing_ok=True)
            self.lab.engine(host).forget_networks()
        self.lab.poweron(*hosts)
        for number in self.numbers:
            if left := [one["Id"] for one in self._ask_engine(number, "/containers/json?all=1")]:
                self.engine_docker(number, "rm", "-f", *left)
            if volumes := self._ask_engine(number, "/volumes")["Volumes"]:
                self.engine_docker(number, "volume", "rm", *(volume["Name"] for volume in volumes))

    def start(self, *numbers: int) -> None:
        """Start these daemons, or all; returns when they answer."""
        chosen = [self.daemons[number] for number in numbers or self.numbers]
        for daemon in chosen:
            daemon.start()
        for daemon in chosen:
            daemon.await_answer()

    def form(self, *, managers: int) -> None:
        """Start the daemons and make them one swarm: the first so many are managers."""
        self.start()
        self.docker(1, "swarm", "init", "--advertise-addr", self.ip(1))
        for number in self.numbers[1:]:
            role = "manager" if number <= managers else "worker"
            self.join(number, self.token(role))

    def token(self, role: str) -> str:
        """The join token of a role."""
        cluster: Any = self.daemons[1].get("/swarm")
        return str(cluster["JoinTokens"][role.capitalize()])

    def join(self, number: int, token: str) -> None:
        """Have a host join the first's swarm."""
        self.docker(number, "swarm", "join", "--token", token, f"{self.ip(1)}:2377")

    # -- what a user does

    def docker(self, number: int, *argv: str) -> str:
        """Standard output of a docker command against a host's swarmd.  Raises DockerError."""
        return self._run(self.daemons[number].url, *argv)

    def engine_docker(self, number: int, *argv: str) -> str:
        """The same against the host's engine itself."""
        return self._run(f"unix://{self.lab.socket_path(self.host(number))}", *argv)

    def docker_command(self, number: int, *argv: str) -> list[str]:
        """The command line of `docker`."""
        return [str(self._docker), "-H", self.daemons[number].url, *argv]

    def asked(self, number: int, address: str, port: int) -> str:
        """What an HTTP client on a host is told; empty if nobody answers."""
        argv = ["curl", "-s", "-m", "2", f"http://{address}:{port}/"]
        return self.lab.run(self.host(number), argv, is_checked=False).strip()

    def answers(self, number: int, address: str, port: int) -> bool:
        """Whether anybody answers an HTTP client on a host."""
        return self.asked(number, address, port) != ""

    # -- what is so

    def get(self, number: int, target: str) -> list[dict[str, object]]:
        """A list of the API."""
        found = self.daemons[number].get(target)
        assert isinstance(found, list)
        return found

    def node_states(self, number: int) -> dict[str, str]:
        """`Ready`, `Down` … by hostname, as a manager shows it."""
        nodes: list[Any] = self.get(number, "/nodes")
        return {_hostname(node): node["Status"]["State"].capitalize() for node in nodes}

    def leader(self, number: int) -> int:
        """The number of the leader, as a manager shows it."""
        nodes: list[Any] = self.get(number, "/nodes")
        (name,) = [_hostname(node) for node in nodes if node.get("ManagerStatus", {}).get("Leader")]
        return int(name.removeprefix(self.lab.prefix))

    def running(self, service: str, *, by: int = 1) -> tuple[Running, ...]:
        """Tasks that should run and do, as manager `by` shows them, by task id."""
        places = {
            node["ID"]: int(_hostname(node).removeprefix(self.lab.prefix))
            for node in self.get(by, "/nodes")
            if _hostname(node)  # a node that has just joined has yet to describe itself
        }
        wanted = quote(json.dumps({"service": [service], "desired-state": ["running"]}))
        found = []
        for task in self.get(by, f"/tasks?filters={wanted}"):
            status = task["Status"]
            assert isinstance(status, dict)
            if status["State"] == "running":
                container_id = status["ContainerStatus"]["ContainerID"]
                found.append(Running(str(task["ID"]), places[task["NodeID"]], container_id))
        return tuple(sorted(found))

    def containers(self, service: str, numbers: Collection[int] = ()) -> dict[str, str]:
        """When each container of a service that runs on these hosts, or all, was started, by id.

        The engines say it, not the swarm.
        """
        wanted = quote(json.dumps({"label": [f"com.docker.swarm.service.name={service}"]}))
        started = {}
        for number in numbers or self.numbers:
            running = self._ask_engine(number, f"/containers/json?filters={wanted}")
            assert isinstance(running, list)
            for container in running:
                inspected = self._ask_engine(number, f"/containers/{container['Id']}/json")
                assert isinstance(inspected, Mapping)
                started[str(container["Id"])] = str(inspected["State"]["StartedAt"])
        return started

    def task_containers(self) -> list[str]:
        """Containers of tasks that run anywhere."""
        wanted = quote(json.dumps({"label": ["com.docker.swarm.task.id"]}))
        target = f"/containers/json?filters={wanted}"
        return [str(one["Id"]) for number in self.numbers for one in self.get(number, target)]

    def empty(self) -> None:
        """Remove all stacks, services and generated secrets; returns when no task has a container."""
        services: list[Any] = self.get(1, "/services")
        stacks = {one["Spec"]["Labels"].get("com.docker.stack.namespace") for one in services}
        for name in sorted(stacks - {None}):
            try:
                self.docker(1, "stack", "rm", name)
            except DockerError as error:
                if "is kept, because it is generated" not in str(error):
                    raise
        if left := [str(one["ID"]) for one in self.get(1, "/services")]:
            self.docker(1, "service", "rm", *left)
        secrets: list[Any] = self.get(1, "/secrets")
        for secret in secrets:
            if secret["Spec"].get("Generator"):
                target = f"/secrets/{secret['ID']}?force=1"
                answer = call(self.daemons[1].socket_path, "DELETE", target, longest_s=_CALL_S)
                assert answer.status == 204, answer
        self.eventually("no container of a task is left", lambda: not self.task_containers())

    def settled(self, service: str, count: int, *, by: int = 1) -> tuple[Running, ...]:
        """So many tasks run, and no container of the service but theirs; waits for it."""

        def look() -> tuple[Running, ...] | None:
            running = self.running(service, by=by)
            theirs = {task.container_id for task in running}
            is_settled = (
                len(running) == count and set(self.containers(service, self._on())) == theirs
            )
            return running if is_settled else None

        return self.awaited(f"{count} tasks of {service} run", look)

    def eventually(
        self, what: str, is_so: Callable[[], bool], longest_s: float = LONGEST_S
    ) -> None:
        """Returns as soon as it is so.  A refusal or no answer counts as not yet."""

        def look() -> bool | None:
            verdict = is_so()
            # A value that happens to be empty would be taken for "not yet": `awaited` is for values.
            assert isinstance(verdict, bool), f"{what}: {verdict!r} is neither True nor False"
            return verdict or None

        self.awaited(what, look, longest_s)

    def awaited[T](
        self, what: str, look: Callable[[], T | None], longest_s: float = LONGEST_S
    ) -> T:
        """What `look` finds: None alone is "not yet", as a refusal or no answer is.

        An empty answer is an answer: a service without replicas has settled when no task runs.
        """
        last: object = None
        for _ in attempts(longest_s):
            try:
                found = look()
                if found is not None:
                    return found
                last = found
            except (DockerError, LabError, OSError, http.client.HTTPException) as error:
                last = error
        raise AssertionError(
            f"not within {stretch(longest_s)} s: {what} (last: {last!r})\n{self.logs()}"
        )

    def logs(self) -> str:
        """The ends of the daemons' logs, for whoever reads why a test failed."""
        return "\n".join(f"--- {d.host}\n{d.log_end()}" for d in self.daemons.values())

    # -- inside

    def _on(self) -> Sequence[int]:
        return [n for n in self.numbers if self.lab.init_pid(self.host(n)) is not None]

    def _run(self, url: str, *argv: str) -> str:
        done = subprocess.run(
            [str(self._docker), "-H", url, *argv],
            capture_output=True,
            text=True,
            timeout=stretch(COMMAND_S),
            check=False,
            env={"DOCKER_CONFIG": str(self._folder), "PATH": "/usr/bin:/bin"},
        )
        if done.returncode:
            raise DockerError(f"docker {' '.join(argv)}: {done.returncode}: {done.stderr.strip()}")
        return done.stdout

    def _ask_engine(self, number: int, target: str) -> Any:
        path = self.lab.socket_path(self.host(number))
        answer = call(path, "GET", target, longest_s=_CALL_S)
        if answer.status != 200:
            raise LabError(f"{self.host(number)}: GET {target}: {answer.status}")
        return json.loads(answer.body)


def _hostname(node: Mapping[str, object]) -> str:
    description = node["Description"]
    assert isinstance(description, dict)
    return str(description["Hostname"])
