"""A user with one project.  Each step is a line of text, which makes sense in any state."""

import contextlib
import io
import json
import re
import tarfile
from pathlib import Path

from swarmd.ports import Container
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from swarmd.sim.world import Machine
from tests.advice import Terminal, find_commands
from tests.sim.commands import compose, docker
from tests.sim.commands.judge import DATA, DATABASE, FILES, Judge
lazy from tests.sim.commands import arrival, ways

#: This module also runs with the code of 0.4.0, which has no name for it.
_PROTECTED_LABEL = "io.swarmd.protected"
UP = "up -d --pull never --timeout 20s --remove-orphans"
_WEB = "web:1"
_MAX_LOSS_S = 120
SETTLE_S = 4
#: While a host is dead, most commands only wait.
_MAX_DEAD_STEPS = 4
#: The commands after which the newest rows may be gone, by the user's word.
_GIVES_UP = re.compile("accept-loss|volume return|import|--volumes")


class InterruptibleTerminal(Terminal):
    """Ctrl-C strikes the next command after `calls_left` of its requests."""

    calls_left: int | None = None

    def _call(self, *args, **options):
        if self.calls_left is not None:
            self.calls_left -= 1
            if self.calls_left < 0:
                self.calls_left = None
                raise KeyboardInterrupt
        return super()._call(*args, **options)


class User:
    def __init__(self, terminal: InterruptibleTerminal, *, has_mirror: bool) -> None:
        self._terminal = terminal
        self._world = terminal.swarm.world
        self._loop = terminal.swarm.loop
        self._manager = terminal.swarm.first
        self.judge = Judge(self._world)
        self._has_mirror = has_mirror
        self._name = "db"
        self._volume_name = DATA
        self._layout = "apart"
        self._edits = 0
        self._constraint = "node.role==worker"
        self._dead: set[str] = set()
        self._unnoticed_prunes: set[str] = set()
        self._steps_since_death = 0
        self._has_swarm_backup = self._is_external = self._was_protected = False
        self._is_plain = False
        #: the volumes of a plain stack that `protect` has not covered yet
        self._unprotected: set[str] = set()
        #: the step may delete the last copy of rows
        self._may_delete = False
        #: by which edits are deployed; empty before the first choice
        self._way = ""
        #: Compose's host, and the name and layout in its file
        self._compose: tuple[Machine, str, str] | None = None

    def arrive(self) -> None:
        """Begin with a stack of Docker's swarm.  Only the take-over has given its data homes."""
        self._way = "docker"
        self._write_project()
        for host in self._world.machines:
            host.engine.missed_events = 0
            host.engine.copy_s = 0.3
        arrival.take_over(self._terminal)
        self._loop.run_until_complete(set_up_backups(Client(self._world), self._manager))
        self._terminal.wait(SETTLE_S)

    def begin(self, *, is_plain: bool = False) -> None:
        """A plain stack comes from the `docker` command, and is not protected yet."""
        for host in self._world.machines:
            host.engine.missed_events = 0
            host.engine.copy_s = 0.3
        for host in self._world.machines[1:]:
            self._join(host)
        self._loop.run_until_complete(set_up_backups(Client(self._world), self._manager))
        self._write_project()
        if not is_plain:
            self._allow_failovers()
            assert self.type(UP).code == 0
            return
        self._way = "docker"
        self._is_plain = True
        self._unprotected = {DATA, FILES}
        self._deploy()
        self._terminal.wait(SETTLE_S)

    def _allow_failovers(self) -> None:
        if self._has_mirror:
            self.judge.max_loss_s = dict.fromkeys((DATA, FILES), _MAX_LOSS_S)

    def take(self, step: str) -> None:
        """Carry out one step, and let the judge look."""
        self._log(f"==== {step}")
        self._may_delete = False
        self._steps_since_death += bool(self._dead)
        if self._steps_since_death > _MAX_DEAD_STEPS:
            self.do_revive()
        if step.startswith("swarmd "):
            self.type(step.removeprefix("swarmd ").format(db=self._find_name(), up=self._up))
        else:
            name, *args = step.split()
            getattr(self, f"do_{name}")(*args)
        self._terminal.wait(SETTLE_S)
        self.judge.check_copies(was_asked=self._may_delete)
        if not self._manager.daemon.view().open_operations():
            self.judge.end_acceptance()

    def _find_name(self) -> str:
        """The name under which the database is deployed.  A rollback may have changed it."""
        view = self._manager.daemon.view()
        deployed = (name for name in (self._name, "db", "pg") if view.service_named(f"blog_{name}"))
        return next(deployed, self._name)

    def _name_service(self, service: str) -> str:
        """The full name of `db` or `web`."""
        return f"blog_{self._find_name() if service == 'db' else service}"

    def _log(self, text: str) -> None:
        print(f"{self._loop.now:7.2f} {text}")  # noqa: T201 - pytest shows it after a failure

    def type(self, command: str, host: Machine | None = None, *, may_lose: bool = True):
        """Without `may_lose`, advice has said that the command costs no data."""
        if may_lose:
            self._note_consent(command)
        self._log(f"$ swarmd {command}")
        try:
            ran = self._terminal.run(host or self._manager, f"swarmd {command}")
        except AssertionError as error:
            if "the command does not end" not in str(error):
                raise
            self._log("the user has lost patience")
            return None
        finally:
            self._terminal.calls_left = None
        self._log(f"exit status {ran.code}\n{ran.out}{ran.err}")
        assert "Traceback" not in ran.err
        return ran

    def _note_consent(self, command: str) -> None:
        """Tell the judge which loss the command accepts."""
        judge = self.judge
        has_mirror = self._has_mirror or self._was_protected
        if "volume rm" in command and "--force" in command:
            self._may_delete = True
        self._may_delete |= "--volumes" in command
        for volume in self._list_concerned(command):
            if "volume restore" in command:
                is_of_backup = not (has_mirror and re.search("--mirror|--lost", command))
                judge.accept(volume, self._read_last_backup(volume) if is_of_backup else set())
            elif _GIVES_UP.search(command) or self._may_delete:
                judge.accept(volume)
                judge.give_up_lost_rows(volume)

    def _list_concerned(self, command: str) -> list[str]:
        """A command about `web` or its volume spares the database, unless they have shared a home."""
        is_of_files = "blog_web" in command or FILES in command
        is_apart = self._layout == "apart" and not self._was_protected
        return [FILES] if is_of_files and is_apart else [DATA, FILES]

    def _read_last_backup(self, volume: str) -> set[str]:
        saved = [content for content in self._world.storage.contents.values() if volume in content]
        return set.intersection(*(set(content[volume]) for content in saved)) if saved else set()

    # ---- the project

    def _write_project(self) -> None:
        Path("compose.yaml").write_text(json.dumps(self._describe_project()))

    def _describe_project(self) -> dict:
        placement = {"constraints": [self._constraint]}
        copies = {"swarmd.mirror": "5s", "swarmd.failover-max-loss": f"{_MAX_LOSS_S}s"}
        if self._is_plain:
            copies["swarmd.sticky"] = "yes"
        has_copies = self._has_mirror and not self._unprotected
        database = {
            "image": DATABASE,
            "volumes": ["data:/var/lib/postgresql/data"],
            "environment": {"EDITS": str(self._edits)},
            "deploy": {"placement": placement, "labels": copies if has_copies else {}},
        }
        web = {"image": _WEB, "volumes": ["files:/files"], "deploy": {"placement": placement}}
        if self._layout == "together":
            database["volumes"].append("files:/files")
        elif self._layout == "lent":
            web["volumes"].append("data:/lent")
        elif self._layout == "plain":
            web["volumes"] = []
        volumes = {"data": {"name": self._volume_name, "external": self._is_external}, "files": {}}
        services = {self._name: database, "web": web}
        return {"name": "blog", "services": services, "volumes": volumes}

    def do_edit(self) -> None:
        self._edits += 1
        self._deploy()

    def do_via(self, way: str) -> None:
        self._way = way
        self.do_edit()

    @property
    def _up(self) -> str:
        return f"{UP} --replace" if self._way else UP

    def _deploy(self) -> None:
        self._write_project()
        if self._way == "docker":
            self.do_docker("deploy")
            return
        if self._way in ("", "up"):
            self.type(self._up)
            return
        if self._way == "app":
            ways.install("blog", self.type, "-d --pull never --timeout 20s")
            return
        self._log(f"$ deploy by the {self._way}")
        with contextlib.suppress(KeyboardInterrupt):
            self._terminal.turn_to(self._manager)
            ran = ways.upload("blog") if self._way == "console" else ways.push("blog")
            self._log(f"exit status {ran.code}\n{ran.err}")
        self._terminal.calls_left = None

    def do_docker(self, verb: str) -> None:
        """`docker stack deploy` or `docker stack rm`, which never end a protection.

        `add` is a deployment without `--prune`.
        """
        self._write_project()
        self._log(f"$ docker stack {verb} blog")
        is_covered = DATA not in self._unprotected
        was_protected = is_covered and self._is_protected(f"blog_{self._find_name()}")
        self._terminal.turn_to(self._manager)
        self._terminal.calls_left = None
        if verb == "rm":
            docker.remove("blog")
            return
        order = docker.reverse if self._edits % 2 else sorted
        ran = docker.deploy("blog", order, prunes=verb != "add")
        self._log(f"exit status {ran.code}\n{ran.err}")
        if was_protected and not (ran.code or self._is_protected(f"blog_{self._name}")):
            self.judge.failures.append("a stack file has ended the protection")

    def do_protect(self, *flags: str) -> None:
        self._was_protected = True
        self.type(" ".join(("protect --yes", *flags)).format(db=self._find_name()))

    def do_release(self) -> None:
        """Both services follow their tags, which get new images."""
        for name, tag in ((self._find_name(), DATABASE), ("web", _WEB)):
            self.type(
                f"service update -d --no-resolve-image --follow-image '* * * * *' blog_{name}"
            )
            self._world.registry.push(tag)
        self._terminal.wait(70)

    def do_undo(self) -> None:
        """A release is undone with its data, which must have all rows from before it."""
        rows = {volume: set(self.judge.required[volume]) for volume in (DATA, FILES)}
        view = self._manager.daemon.view()
        revision = max((kept.number for kept in view.stacks().get("blog", {}).values()), default=1)
        self._edits += 1
        self.type(f"service update -d --no-resolve-image --image web:1.{self._edits} blog_web")
        self._terminal.wait(20)
        for volume, floor in rows.items():
            self.judge.accept(volume, floor)
        self.type(f"stack rollback --with-data --yes --no-resolve-image blog {revision}")

    def do_go_back(self, service: str, how: str) -> None:
        """One service goes back, which neither ends the protection nor brings it back."""
        name = self._name_service(service)
        if how == "abort":
            stall = "--constraint-add node.labels.none==yes"
            self.type(f"service update -d --no-resolve-image {stall} {name}")
        was_protected = self._is_protected(name)
        self.type(f"service {how} -d {name}")
        if self._is_protected(name) != was_protected:
            self.judge.failures.append(f"a way back has changed the protection of {name}")

    def _is_protected(self, name: str) -> bool:
        """The label is `none` if only other services of the stack are."""
        view = self._manager.daemon.view()
        service = view.service_named(name)
        labels = view.spec(service).labels if service else {}
        return labels.get(_PROTECTED_LABEL, "none") != "none"

    def do_rename(self, how: str) -> None:
        """`keep` leaves the former service there, stopped."""
        self.type(f"-p blog stop {(name := self._find_name())}")
        self._name = "pg" if name == "db" else "db"
        if how == "keep":
            self._write_project()
            self.type(self._up.replace(" --remove-orphans", ""))
        else:
            self._deploy()

    def do_layout(self, layout: str) -> None:
        self._layout = layout
        self._deploy()

    def do_import(self) -> None:
        with tarfile.open("rows.tar", "w") as archive:
            archive.addfile(tarfile.TarInfo("imported"), io.BytesIO())
        self.type(f"volume import --replace blog_{self._name}:/var/lib/postgresql/data rows.tar")

    def do_interrupt(self, calls: str) -> None:
        self._terminal.calls_left = int(calls)

    def do_wait(self, seconds: str) -> None:
        self._terminal.wait(int(seconds))

    # ---- Docker Compose

    def _has_compose_last_row(self) -> bool:
        return self.judge.last_writer.startswith("blog-")

    def do_hand_back(self, which: str) -> None:
        """Compose gets the deployed file.  The user accepts other images, but leaves no data behind."""
        host = self._compose[0] if self._compose else self._find_host(which)
        if host.name in self._dead:
            return
        if not (self._has_compose_last_row() or self._is_moving()):
            self._name = self._find_name()
            wanted = host, self._name, self._layout
            if self._compose != wanted or len(host.engine.list_compose_containers("blog")) < 2:
                self._write_project()
                compose.create(host)
                self._compose = wanted
        ran = self.type("down --hand-back")
        if ran and "--yes" in ran.err and not re.search("not come along|gets nothing", ran.err):
            self.type("down --hand-back --yes")

    def _is_moving(self) -> bool:
        handovers = self._manager.daemon.view().handovers().values()
        return any(not handover.stage.has_ended for handover in handovers)

    def do_take_over(self) -> None:
        """Asked to choose, the user knows which side has served last."""
        if self._compose is None:
            return
        host, self._name, self._layout = self._compose
        self._write_project()
        command = f"{UP} --take-over"
        if self._has_compose_last_row():
            if self._manager.daemon.view().services_in("blog"):  # as a restore brings them back
                self.type("down")
            if len(host.engine.list_compose_containers("blog")) < 2:
                if DATA not in host.engine.volumes:
                    self.judge.accept(DATA)
                compose.create(host)
            command += " --replace"
        elif not host.engine.list_compose_containers("blog"):  # a prune has taken them
            compose.create(host)
        handover = self._manager.daemon.view().handovers().get("blog")
        self.type(command)
        if handover and handover.is_returned and self._is_protected(f"blog_{self._name}"):
            self.judge.failures.append("a hand-back has not ended the protection")

    # ---- hosts

    def _find_host(self, which: str) -> Machine:
        """`home` is the host that took the database's last row, and `other` the second worker."""
        home = self.judge.find_last_host(DATA)
        workers = self._world.machines[1:]
        return home if which == "home" else next(host for host in workers if host is not home)

    def _join(self, host: Machine, role: str = "worker") -> None:
        """A pending Ctrl-C is meant for the step's own command."""
        calls_left = self._terminal.calls_left
        self._terminal.calls_left = None
        (command,) = find_commands(
            self._terminal.ok(self._manager, f"swarmd swarm join-token {role}")
        )
        self._terminal.run(host, command)
        self._terminal.calls_left = calls_left

    def do_move(self, service: str) -> None:
        self.type(f"volume move {self._name_service(service)}")

    def do_drain(self, which: str, flag: str = "") -> None:
        node = self._find_host(which).node_id or "gone"
        self.type(f"node drain {flag} {node}")
        self.type(f"node update --availability active {node}")

    def do_evict(self, which: str, seconds: str = "20") -> None:
        """A drain as the `docker` command orders it, with no question about data."""
        node = self._find_host(which).node_id or "gone"
        self.type(f"node update --availability drain {node}")
        self._terminal.wait(int(seconds))
        self.type(f"node update --availability active {node}")

    def do_kill(self, which: str) -> None:
        host = self._find_host(which)
        if host.name not in self._dead:
            self._dead.add(host.name)
            self.judge.note_death(host)
            self._loop.call_soon(lambda: self._world.kill(host, power=True))

    def do_crash(self, which: str) -> None:
        """The host dies, and returns after the swarm has marked it down."""
        self.do_kill(which)
        self._terminal.wait(40)
        self.do_revive()

    def do_cut(self) -> None:
        """The database's host runs on for a minute, and reaches nobody."""
        host = self.judge.cut_off = self._find_host("home")
        self.judge.note_death(host)
        self._terminal.swarm.cut_off(host)
        self._terminal.wait(60)
        self._world.fabric.cut = set()
        self.judge.cut_off = None

    def do_revive(self) -> None:
        for host in self._world.machines:
            if host.name in self._dead:
                self._loop.call_soon(self._world.revive, host)
        self._dead.clear()
        self._steps_since_death = 0
        self._terminal.wait(SETTLE_S)
        for host in self._world.machines[1:]:
            if not host.node_id:
                self._join(host)

    def do_rejoin(self, which: str) -> None:
        """Join first, and then remove the old node, as the manual says."""
        host = self._find_host(which)
        if host.name not in self._dead and (node_id := host.node_id):
            self.type("swarm leave --force", host)
            self._terminal.wait(SETTLE_S)
            self._join(host)
            self._terminal.wait(SETTLE_S)
            self.type(f"node rm {node_id}")

    def do_replace(self, which: str) -> None:
        """The host is given up and removed.  It returns with its disk, but without swarmd's state."""
        host = self._find_host(which)
        if not (node_id := host.node_id):
            return
        self.do_kill(which)
        self._terminal.wait(SETTLE_S)
        host.host.disk.files.clear()
        self._terminal.calls_left = None
        ran = self.type(f"node rm {node_id}")
        if ran.code and "volume restore --lost" in ran.err:
            self.type("volume restore --lost")
        for volume in (DATA, FILES):
            if self.judge.find_last_host(volume) is host:
                self.judge.accept(volume, self._read_last_backup(volume))
        self.type(f"node rm --force {node_id}")

    def do_prune(self, which: str, how: str) -> None:
        """`system` is an engine before 23, whose `system prune --volumes` also takes named ones."""
        host = self._find_host(which)
        engine = host.engine
        if host.name in self._dead:
            return
        if how == "system":
            self._may_delete = True
            for container in [c for c in engine.containers.values() if c.status != "running"]:
                engine.lose(container.id)
            engine.held = set()
            self._unnoticed_prunes.add(host.name)
        elif host.name in self._unnoticed_prunes:
            # The node learns of lost holders as late as their protection allows.
            self._unnoticed_prunes.remove(host.name)
            engine.tell(Container(id="holder", name="", image="", labels={}, status=""), "destroy")
            self._terminal.wait(1)
        used = {name for key in engine.containers for name in engine.volumes_of(key)}
        used |= getattr(engine, "held", set())  # the released simulator has no holders
        for name in engine.volumes.keys() - used:
            del engine.volumes[name]
            engine.directories.pop(engine.locate(name), None)
            engine.links.pop(volume_path(name), None)

    # ---- the swarm's state

    def do_save_swarm(self) -> None:
        Path("passphrase").write_text("a passphrase that is long enough")
        Path("swarm.backup").unlink(missing_ok=True)
        self._terminal.calls_left = None
        self._has_swarm_backup = (
            self.type("backup -o swarm.backup --passphrase-file passphrase").code == 0
        )

    def do_restore_swarm(self) -> None:
        """With all hosts up, as the manual asks."""
        if not self._has_swarm_backup:
            return
        self.do_revive()
        self._terminal.wait(15)
        self._terminal.calls_left = None
        self._loop.call_soon(self._world.kill, self._manager)
        self._terminal.wait(1)
        self._manager.host.disk.files.clear()
        self._loop.call_soon(self._world.revive, self._manager)
        self._terminal.wait(SETTLE_S)
        assert self.type("restore swarm.backup --passphrase-file passphrase").code == 0
        self._terminal.wait(30)
        for host in self._world.machines[1:]:
            if self._manager.daemon.view().node(host.node_id) is None:  # it joined after the backup
                self.type("swarm leave --force", host)
                self._terminal.wait(SETTLE_S)
                self._join(host)
