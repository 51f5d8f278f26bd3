"""A user's random commands for one project, some of them with a fault in their middle.

Any command may fail during a fault.  But exit status 0 of `up` means that the servers run the
project as it is now, and without a fault a good `up` succeeds, whatever came before.
"""

import contextlib
import gc
import json
import random
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from swarmd.sim.world import Machine
from tests.advice import terminal
from tests.sim.project.application import (
    MEDIA,
    SETTINGS,
    TYPO,
    VOLUMES,
    Application,
    read_file,
    write_file,
)
from tests.unit.advice.compose_blog import IMAGE_ID, SOURCES, Blog
from tests.unit.advice.conftest import Site
from tests.unit.agent.helpers.folder_store import write
from tests.unit.cli.conftest import Ran
from tests.unit.daemon.swarm import Swarm

_IMAGES = ("busybox:latest", "app:1", "app:2")
_BROKEN = "broken:1"
_REPLICAS = {"db": 1, "web": 2, "worker": 1}
_FAULT_CHANCE = 0.25
_RECOVERY_S = 8.0


class Workload:
    def __init__(self, site: Site, seed: int) -> None:
        self._site = site
        self._user = site.user
        self._world = site.world
        self._loop = site.swarm.loop
        self._chance = random.Random(seed)
        self._app = Application(site.world)
        self._manager = site.swarm.first
        # Three managers take twice the time of a manager and a worker.
        self._managers = site.world.machines[: 3 if seed % 3 == 0 else 1]
        self._images = {"db": "busybox", "web": "app:1", "worker": "tool:1"}
        #: the project's files in the mounted folder; None for a deleted one
        self._files: dict[str, str | None] = {}
        self._step = 0
        self._is_disturbed = False
        #: by volume, the writes that were acknowledged before the last backup
        self._saved: dict[str, set[str]] = {}
        for host in self._world.machines:
            host.engine.missed_events = 0
            host.engine.copy_s = 0.3
            host.engine.registry.volumes = dict.fromkeys((*_IMAGES, _BROKEN, IMAGE_ID), ("/cache",))

    def run(self, patch: pytest.MonkeyPatch) -> None:
        self._take_over(Blog(self._site, patch))
        steps: list[Callable[[], object]] = [
            *(self._up, self._up, self._up_with_conflict, self._up_badly, self._scale_to_zero),
            *(self._run_command, self._stop, self._start, self._roll_back, self._down),
            *(self._drain, self._back_up, self._restore, self._suffer_fault),
        ]
        self._chance.shuffle(steps)
        for step in steps:
            self._step += 1
            self._manager = self._chance.choice(self._managers)
            self._edit()
            step()
        self._deploy()
        self._user.wait(_RECOVERY_S)
        self._check_deployed(_REPLICAS)
        assert self._call("up --dry-run").code == 0, "the next up would change something"
        assert self._app.one_off_starts <= 1, "the one-off command was repeated"

    def _log(self, text: str) -> None:
        print(f"{self._loop.now:7.2f} {text}")  # noqa: T201 - pytest shows it after a failure

    def _call(self, command: str) -> Ran:
        self._log(f"{self._manager.name}$ swarmd {command}")
        ran = self._user.run(self._manager, f"swarmd {command}")
        self._log(f"exit status {ran.code}, {self._app.list_slots()}\n{ran.out}{ran.err}")
        assert not self._world.violations, self._world.violations[0]
        assert "{{" not in ran.out + ran.err, "a message shows a template"
        return ran

    # ---- faults

    @contextlib.contextmanager
    def _risk_fault(self, chance: float = _FAULT_CHANCE) -> Iterator[None]:
        """A fault may strike within the block or soon after it, and is over when the block ends."""
        if self._chance.random() >= chance:
            yield
            return
        fault, victim = self._chance.choice(list(self._list_faults()))
        self._manager = next((host for host in self._managers if host is not victim), victim)
        begin = self._loop.now + self._chance.uniform(0, 4)
        end = begin + self._chance.choice((1, 1, 4, 20))
        self._log(f"{fault} on {victim.name} from {begin:.2f} to {end:.2f}")
        self._loop.call_at(begin, self._strike, fault, victim)
        self._loop.call_at(end, victim.engine.start)
        self._loop.call_at(end, self._world.revive, victim)
        yield
        self._user.wait(max(0, end + _RECOVERY_S - self._loop.now))
        self._is_disturbed = False

    def _list_faults(self) -> Iterator[tuple[str, Machine]]:
        for host in self._world.machines:
            is_dispensable = [host] != self._managers
            if host.engine.volumes:
                yield "engine restart", host
            if host.engine.volumes and is_dispensable:
                yield "power cut", host
            if is_dispensable and host.manager and host.manager.is_leader():
                yield from [("leader change", host)] * 3

    def _strike(self, fault: str, victim: Machine) -> None:
        self._is_disturbed = True
        if fault == "engine restart":
            victim.engine.stop(containers_die=not victim.engine.has_live_restore)
        else:
            self._world.kill(victim, power=fault == "power cut")

    def _suffer_fault(self) -> None:
        with self._keep_servers(), self._risk_fault(1):
            pass

    @contextlib.contextmanager
    def _keep_servers(self) -> Iterator[None]:
        before = self._list_healthy_slots()
        yield
        self._await_slots(before)

    def _list_healthy_slots(self) -> set[str]:
        before = [container.id for _, _, container in self._app.list_running()]
        self._user.wait(0.2)
        running = self._app.list_running()
        lasting = {slot for slot, _, container in running if container.id in before}
        return lasting & self._list_wanted_slots()

    def _list_wanted_slots(self) -> set[str]:
        """A command that fails does not wait for the containers of the slots that it has removed."""
        view = self._manager.daemon.view()
        return {
            f"{name}.{index + 1}"
            for name in _REPLICAS
            if (service := view.service_named(f"blog_{name}"))
            for index in range(view.scaled_spec(service).slots)
        }

    def _await_slots(self, slots: set[str]) -> None:
        are_back = self._world.until(lambda: slots.issubset(self._app.list_slots()), 90)
        if not self._loop.run_until_complete(are_back):
            self._call("stack ps --no-trunc blog")
            raise AssertionError(f"of {sorted(slots)}, only {self._app.list_slots()} run")

    # ---- the project

    def _edit(self) -> None:
        match self._chance.choice(("file", "file", "deletion", "image", "nothing")):
            case "file":
                self._files |= dict.fromkeys((SETTINGS, "page"), f"edit {self._step}")
            case "deletion" if self._files:
                self._files["page"] = None
            case "image":
                self._images[self._chance.choice(("db", "web"))] = self._chance.choice(_IMAGES)
        self._write_project()

    def _write_project(self, **images: str) -> None:
        services = {
            "db": {"volumes": ["rows:/rows", "./media:/media"]},
            "web": {"deploy": {"replicas": _REPLICAS["web"]}},
            "worker": {"volumes": ["./media:/media"], "depends_on": ["db"]},
        }
        for name, image in (self._images | images).items():
            services[name] |= {"image": image, "labels": {"image": image}, "restart": "always"}
        project = {"name": "blog", "services": services, "volumes": {"rows": None}}
        Path("compose.yaml").write_text(json.dumps(project))
        write(Path("media"), self._files)
        self._log(f"the project has {self._images | images} and {self._files}")

    def _deploy(self, flags: str = "", **scales: int) -> None:
        flags += "".join(f" --scale {name}={count}" for name, count in scales.items())
        ran = self._call_up(flags + self._chance.choice(("", " -d", " -d")))
        assert ran.code == 0 or self._is_disturbed, f"a good up has failed: {ran.err}"
        if ran.code == 0:
            self._check_deployed(_REPLICAS | scales)

    def _call_up(self, flags: str) -> Ran:
        """Conflicts are settled as advised, but only for files that the application has written."""
        command = f"up --timeout 2m {flags}"
        ran = self._call(command)
        if ran.code and (advice := re.search(r"`(--keep-files ./media/upload)`", ran.err)):
            return self._call(f"{command} {advice[1]}")
        return ran

    def _check_deployed(self, replicas: dict[str, int]) -> None:
        slots = [f"{name}.{n + 1}" for name, count in replicas.items() for n in range(count)]
        if self._is_disturbed:  # no command can know of a fault in its last moment
            self._await_slots(set(slots))
        running = {slot: (host, container) for slot, host, container in self._app.list_running()}
        for slot in slots:
            assert slot in running, f"up has succeeded, but {slot} does not run"
            host, container = running[slot]
            image = self._images[slot.partition(".")[0]]
            assert container.labels["image"] == image, f"{image} has not arrived at {slot}"
            if MEDIA in VOLUMES[slot]:
                files = {name: read_file(host, name) for name in self._files}
                assert files == self._files, f"an edit has not arrived at {slot}: {files}"
        surplus = running.keys() - {*slots, "once.1"}
        assert self._is_disturbed or not surplus, f"up has succeeded, but {surplus} still run"
        self._user.wait_until(lambda: set(self._app.list_slots()) <= set(slots))

    # ---- steps

    def _take_over(self, blog: Blog) -> None:
        if len(self._managers) > 1:
            self._user.ok(self._manager, "swarmd node promote h2")
            self._site.join(self._site.swarm.third, self._manager, "manager")
            self._user.wait(5)
        self._loop.run_until_complete(set_up_backups(Client(self._world), self._manager))
        if self._chance.random() < 0.5:
            self._files[SETTINGS] = "first"
            blog.rows += (write_file(blog.host, SOURCES["/media"], SETTINGS, "first"),)
        self._write_project()
        with self._risk_fault():
            ran = self._call_up("--take-over -d")
        if ran.code:
            self._deploy("--take-over")
        self._await_slots({"db.1"})
        for volume in VOLUMES["db.1"]:
            self._app.acknowledged[volume].update(row for row in blog.rows if row.startswith("row"))
        self._back_up()

    def _up(self) -> None:
        with self._risk_fault():
            self._deploy()

    def _scale_to_zero(self) -> None:
        names = self._chance.choice((["web"], ["worker"], ["db", "worker"]))
        with self._risk_fault():
            self._deploy(**dict.fromkeys(names, 0))

    def _up_with_conflict(self) -> None:
        for slot, host, _ in self._app.list_running():
            if slot == "db.1":
                upload = write_file(host, volume_path(MEDIA), "upload", "the application's")
                self._app.acknowledged[MEDIA].add(upload)
        write(Path("media"), {"upload": "the project's"})
        self._up()

    def _up_badly(self) -> None:
        if name := self._chance.choice(("db", "web", "", "")):
            self._write_project(**{name: _BROKEN})
        else:
            write(Path("media"), {SETTINGS: TYPO})
            self._files.setdefault(SETTINGS, "corrected")
        before = self._list_healthy_slots()
        with self._risk_fault():
            ran = self._call_up("")
            assert ran.code, "a bad up has succeeded"
        if back := re.search(
            r"Revision (\d+) failed.*is back at revision (\d+)", ran.out + ran.err, re.DOTALL
        ):
            if int(back[1]) - int(back[2]) == 1:  # an earlier revision may have fewer replicas
                self._await_slots(before)
            hosts = (host for slot, host, _ in self._app.list_running() if MEDIA in VOLUMES[slot])
            assert all(read_file(host, SETTINGS) != TYPO for host in hosts), "the typo has stayed"
        self._write_project()

    def _run_command(self) -> None:
        with self._risk_fault():
            ran = self._call("run -d --name once db migrate")
            is_excused = self._is_disturbed or "up with `--keep-files ./media/upload`" in ran.err
            assert ran.code == 0 or is_excused, f"run has failed: {ran.err}"

    def _stop(self) -> None:
        name = self._chance.choice(("", *_REPLICAS))
        with self._risk_fault():
            ran = self._call(f"stop {name}")
        running = [slot for slot in self._app.list_slots() if slot.startswith(name)]
        assert ran.code or not running, f"stop has succeeded, but {running} run"

    def _start(self) -> None:
        with self._keep_servers(), self._risk_fault():
            self._call(f"{self._chance.choice(('start', 'restart'))} --wait-timeout 30")

    def _roll_back(self) -> None:
        with self._risk_fault():
            self._call("stack rollback --detach=false blog")

    def _down(self) -> None:
        with self._risk_fault():
            ran = self._call("down")
        assert ran.code or not self._app.list_slots(), "down has succeeded, but servers run"
        if self._chance.random() < 0.7:
            self._up()

    def _drain(self) -> None:
        hosts = [host for host in self._world.machines if host.engine.volumes]
        name = self._chance.choice(hosts).name
        with self._keep_servers():
            with self._risk_fault():
                self._call(f"node drain --move-data {name}")
            assert self._call(f"node update --availability active {name}").code == 0

    def _back_up(self) -> None:
        saved = {volume: set(self._app.acknowledged[volume]) for volume in VOLUMES["db.1"]}
        with self._keep_servers(), self._risk_fault():
            if self._call("volume backup blog_db").code == 0:
                self._saved = saved

    def _restore(self) -> None:
        """The writes since the backup are only set aside."""
        self._app.is_writing = False
        before = {volume: set(self._app.acknowledged[volume]) for volume in VOLUMES["db.1"]}
        for volume in before:
            self._app.acknowledged[volume] &= self._saved.get(volume, set())
        with self._risk_fault():
            self._call("volume restore blog_db.1")
        self._app.is_writing = True
        copies = [
            copy for host in self._world.machines for copy in host.engine.directories.values()
        ]
        for volume, writes in before.items():
            assert any(map(writes.issubset, copies)), f"the restore has kept no copy of {volume}"


def run_seed(seed: int, folder: Path) -> None:
    """Prints the commands and their output.  Raises AssertionError."""
    swarm = Swarm(seed)
    gc.disable()  # the moment of a collection must not change the run
    try:
        swarm.loop.run_until_complete(swarm.found())
        with pytest.MonkeyPatch.context() as patch, terminal(swarm) as user:
            patch.setattr("os.urandom", random.Random(seed).randbytes)
            patch.chdir(folder)
            patch.setenv("DOCKER_CONFIG", str(folder))
            Workload(Site(user, folder), seed).run(patch)
    finally:
        gc.enable()
        swarm.end()
