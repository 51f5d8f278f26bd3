"""A user whose site has a guarded route, a port on the loopback and a backup that was set by hand.

The user remembers what has been closed.  Only an explicit value or a command may open it.
"""

import json
from collections.abc import Iterable
from pathlib import Path

from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from tests.sim.commands import docker
from tests.sim.commands.user import UP, InterruptibleTerminal
lazy from tests.sim.commands import ways

_ALLOW = "swarmd.route-allow"
_OFFICE = "192.0.2.0/24"
_GUARD_VALUES = {"closed": _OFFICE, "open": "0.0.0.0/0", "empty": ""}
_ADDRESSES = {"closed": "127.0.0.1:", "open": "0.0.0.0:", "omitted": ""}
_UPDATE = "service update -d --no-resolve-image"
#: The commands that close and open each thing by hand.
_FLAGS = {
    "guard": (f"--route-allow {_OFFICE}", f"--label-rm {_ALLOW}"),
    "port": ("--publish-add 127.0.0.1:6379:6379", "--publish-rm 6379 --publish-add 6379:6379"),
    "backup": ("--sticky --backup @daily", "--label-rm swarmd.backup"),
}
#: After this time, the next change is a revision of its own.
_PAUSE_S = 11


class GuardedUser:
    def __init__(self, terminal: InterruptibleTerminal) -> None:
        self._terminal = terminal
        self._manager = terminal.swarm.first
        self._name = "web"
        self._edits = 0
        self._has_route = True
        self._has_bypass = False
        #: what the file says of the guard and the port
        self._file = {"guard": "closed", "port": "closed"}
        #: what has to be closed, if it exists
        self._closed: set[str] = set()

    def take_all(self, steps: Iterable[str]) -> str:
        """Return the first broken rule, or ""."""
        swarm = self._terminal.swarm
        swarm.loop.run_until_complete(set_up_backups(Client(swarm.world), self._manager))
        for step in ("send stack", *steps):
            print(f"==== {step}")  # noqa: T201 - pytest shows it after a failure
            name, *args = step.split()
            getattr(self, f"do_{name}")(*args)
            self._terminal.wait(_PAUSE_S)
            found = self._look()
            if opened := [thing for thing in self._closed if found.get(thing) is False]:
                return f"`{step}` has opened or ended the {opened[0]}"
            if found.get("guard") and found.get("bypass") is False:
                return f"`{step}` has opened a way round the guard"
            self._closed |= {thing for thing in _FLAGS if found.get(thing)}
        return ""

    def _find_service(self) -> str:
        view = self._manager.daemon.view()
        return next((service.name for service in view.services_in("blog")), "")

    def _look(self) -> dict[str, bool]:
        """Whether each thing that exists is closed, as `service inspect` shows it."""
        if not (name := self._find_service()):
            return {}
        (service,) = json.loads(self._terminal.ok(self._manager, f"swarmd service inspect {name}"))
        labels = service["Spec"]["Labels"]
        found = {"backup": bool(labels.get("swarmd.backup"))}
        if "swarmd.route" in labels:
            found["guard"] = labels.get(_ALLOW) == _OFFICE
        for port in service["Endpoint"].get("Ports", ()):
            thing = "bypass" if port["TargetPort"] == 80 else "port"
            found[thing] = port.get("HostIPs") == ["127.0.0.1"]
        return found

    def _type(self, command: str) -> int:
        ran = self._terminal.run(self._manager, f"swarmd {command}")
        print(f"$ swarmd {command}\n{ran.out}{ran.err}")  # noqa: T201
        assert "Traceback" not in ran.err
        return ran.code

    def _write_file(self, client: str) -> None:
        labels = {"swarmd.route": "blog.test:80"} if self._has_route else {}
        if self._file["guard"] != "omitted":
            labels[_ALLOW] = _GUARD_VALUES[self._file["guard"]]
        address = _ADDRESSES[self._file["port"]]
        if client == "docker" and self._file["port"] == "open":
            labels["swarmd.publish-on"] = f"{address}6379"
        site = {
            "image": "web:1",
            "environment": {"EDITS": str(self._edits)},
            "volumes": ["files:/files"],
            "ports": [f"{address}6379:6379", *(["8080:80"] if self._has_bypass else [])],
            "deploy": {"labels": labels},
        }
        project = {"services": {self._name: site}, "volumes": {"files": {}}}
        Path("compose.yaml").write_text(json.dumps(project))

    def do_send(self, client: str) -> None:
        self._edits += 1
        self._write_file(client)
        if client == "up":
            code = self._type(f"{UP} -p blog")
        elif client == "stack":
            code = self._type("stack deploy -d --prune --resolve-image never -c compose.yaml blog")
        else:
            self._terminal.turn_to(self._manager)
            ran = docker.deploy("blog") if client == "docker" else ways.upload("blog")
            print(ran.err)  # noqa: T201
            code = ran.code
        if code == 0:
            self._closed -= {thing for thing, state in self._file.items() if state == "open"}

    # ---- edits of the file

    def do_state(self, thing: str, state: str) -> None:
        self._file[thing] = state

    def do_rename_site(self) -> None:
        self._name = "app" if self._name == "web" else "web"

    def do_unroute(self) -> None:
        self._has_route = not self._has_route

    def do_bypass(self) -> None:
        self._has_bypass = not self._has_bypass

    # ---- commands

    def do_close(self, thing: str) -> None:
        flags, _ = _FLAGS[thing]
        self._type(f"{_UPDATE} {flags} {self._find_service() or 'gone'}")

    def do_open(self, thing: str) -> None:
        _, flags = _FLAGS[thing]
        if self._type(f"{_UPDATE} {flags} {self._find_service() or 'gone'}") == 0:
            self._closed.discard(thing)

    def do_take_back(self, how: str) -> None:
        """The rollback of one service may undo the command that has set its backup."""
        name = self._find_service() or "gone"
        if how == "stack":
            self._type("stack rollback --no-resolve-image -d blog")
            return
        self._closed.discard("backup")
        if how == "failed":
            self._type(f"{_UPDATE} --constraint-add node.labels.none==yes {name}")
        self._type(f"service {'abort' if how == 'failed' else 'rollback'} -d {name}")

    def do_take_down(self) -> None:
        self._type("stack rm blog")
