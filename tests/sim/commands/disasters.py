"""The end of each sequence: time wears the project down, and then a disaster strikes.

The user first notes what swarmd says of that disaster.  The fourth rule is:

4. What was promised to return does return, within the stated time, and lacks no more than was stated.
   What cannot return was named beforehand, by `status` too.  A sound project gets its promise.

This module also runs with the code of 0.5.0, whose simulator knows less of images.
"""

import json
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from swarmd.cli.commands import rebuild
from swarmd.client.http import Client
from swarmd.sim.fakes.volumes import SimArchive
from swarmd.sim.workloads.data import LOCATION
from swarmd.sim.world import Machine
from tests.forecasts import parse_failover_delay, parse_loss
from tests.sim.commands.judge import DATA
from tests.sim.commands.reader import Reader
lazy from swarmd.sim.fakes.pool import write_data

#: Whatever ends a promise is known after this time.
_NOTICE_S = 60
#: Delays count from the moment at which a node is marked down.  This also covers the task's start.
_DETECTION_AND_START_S = 20
#: A pool that takes no writes counts as failed after this time.
_POOL_DETECTION_S = 30
#: The client writes once a second, and a copy's time is that of its beginning.
_LOSS_TOLERANCE_S = 2
_RESTORE_S = 60
_PASSWORD = "a password that is long enough"
_GROWTH_STEPS = 4
_GROWTH_BYTES = 1 << 30

_RESTORE = re.compile(r"`swarmd (volume restore --lost)` brings")
_REDO = re.compile(r"To undo this, run `swarmd ([^`]+)`")
_UNSAVED = "The last deployment is not saved yet"
_DOUBT = "may not come back"
_WARNING = re.compile("may not come back|is lost|the swarm stops with it")


class WarnedUser(Reader):
    """Takes the steps that follow `finish`, after which only the database has a volume."""

    #: the bucket's keys, where the user has changed them at the provider
    _keys: dict[str, str] | None = None
    _has_grown = 0
    #: `protect` has succeeded on the final project, no host is drained, and no wear has broken a copy since
    _is_sound = False
    _is_final = False
    _has_notes = False
    _are_keys_refused = False
    _has_three_managers = False

    def do_free_placement(self) -> None:
        """From now on the services may also run on managers and on new hosts, which pull their images."""
        self._constraint = f"node.hostname!={self._manager.name}"
        self._write_project()
        self.type(self._up.replace("--pull never", "--pull missing"))
        self._is_final = True

    def type(self, command: str, host: Machine | None = None, **options):
        ran = super().type(command, host, **options)
        if self._is_final and command == "protect --yes":
            self._is_sound = ran is not None and ran.code == 0 and "is drained" not in ran.out
        return ran

    def do_promote(self) -> None:
        self.type(f"node promote {' '.join(host.node_id for host in self._world.machines[1:])}")
        self._terminal.wait(15)
        self._has_three_managers = True

    # ---- wear

    def _find_service_host(self, service: str) -> Machine | None:
        prefix = f"{self._name_service(service)}."
        for host in self._world.live():
            for container in host.engine.containers.values():
                if container.name.startswith(prefix) and container.status == "running":
                    return host
        return None

    def do_build(self, service: str) -> None:
        """The service gets an image that was built by hand on its host, as after a take-over."""
        if (host := self._find_service_host(service)) is None:
            return
        if hasattr(host.engine, "build_image"):
            image = host.engine.build_image(f"own-{service}")
        else:
            image = f"sha256:{service.encode().hex().ljust(64, '0')}"
            host.engine.images.add(image)
            for machine in self._world.machines:  # the release's registry would serve even an id
                machine.engine.pulling = "refuses"
        update = f"service update -d --no-resolve-image {self._name_service(service)}"
        pin = f"node.id=={host.node_id}"
        self.type(f"{update} --image {image} --constraint-add {pin}")
        self._terminal.wait(30)
        self.type(f"{update} --constraint-rm {pin}")
        self._terminal.wait(30)

    def do_prune_images(self, which: str, how: str) -> None:
        """`system` also removes stopped containers."""
        engine = self._find_host(which).engine
        if hasattr(engine, "prune_images"):
            engine.prune_images(with_containers=how == "system")
        else:
            engine.images &= {container.image for container in engine.containers.values()}

    def do_grow_data(self) -> None:
        """The database gets more than the first pool of `protect` holds."""
        for _ in range(_GROWTH_STEPS):
            self._has_grown += 1
            for host, _ in self.judge.list_writers(DATA):
                if not write_data(host.engine, DATA, f"table {self._has_grown}", _GROWTH_BYTES):
                    self.judge.failures.append("the pool has not grown with its data")
            self._terminal.wait(12)

    def do_back_up_notes(self) -> None:
        """Another service's backup saves the swarm's state, which is then newer than the database's."""
        if not self._has_notes:
            self._has_notes = True
            mount = "--mount source=notes,target=/notes"
            self.type(f"service create -d --no-resolve-image --name notes --sticky {mount} web:1")
        self._terminal.wait(20)
        self.type("volume backup notes")

    def do_damage(self) -> None:
        """The database's backups can no longer be read, and a trial finds that."""
        if self._are_keys_refused:
            return  # no trial could find it
        contents = self._world.storage.contents
        for snapshot in [snapshot for snapshot, saved in contents.items() if DATA in saved]:
            contents[snapshot] = {}
        self._may_delete = True
        self._is_sound = False
        self._terminal.run(
            self._manager, f"swarmd volume restore --trial {self._name_service('db')}"
        )

    def do_revoke(self, then: str) -> None:
        """The bucket gets other keys.  With `rotate`, a backup fails, and then swarmd gets them."""
        self._world.storage.revoke_keys()
        self._keys = self._world.storage.issue_keys()
        self._are_keys_refused = then != "rotate"
        if then == "rotate":
            self.type(f"volume backup {self._name_service('db')}")
            self.do_rotate_keys()
        else:
            self._is_sound = False

    def do_rotate_keys(self) -> None:
        self._was_protected = True
        with pytest.MonkeyPatch.context() as patch:
            for name, key in self._keys.items():
                patch.setenv(name, key)
            self.type(f"protect --yes --backup-to {LOCATION}")

    # ---- disasters

    def do_disaster(self, kind: str, *args: str) -> None:
        self.tries_advice = False  # the forecast is the advice from here on
        self._terminal.wait(_NOTICE_S)
        if not any(self.judge.list_writers(DATA)):
            self.judge.failures.append("the database is down before any disaster")
            return
        self.judge.max_loss_s = {}  # only what is said now counts
        getattr(self, f"_lose_{kind}")(*args)
        self._may_delete = True

    def _read_forecast(self) -> dict:
        """What `swarmd protect` prints."""
        self._terminal.turn_to(self._manager)
        status = Client("unix:///simulated").get("/swarmd/stacks/blog/protection")
        said = "\n".join((*status["Outcomes"], *status.get("Details", ())))
        self._log(f"$ swarmd protect\n{said}")
        if _DOUBT in said:
            self._check_doubt(said)
        elif self._expects_failover(said) and parse_failover_delay(said) is None:
            self.judge.failures.append(f"the forecast denies a sound project its fail-over: {said}")
        return status

    def _expects_failover(self, said: str) -> bool:
        is_excused = self._has_swarm_backup and "restored or recovered" in said
        return self._is_sound and self._has_three_managers and not is_excused

    def _check_doubt(self, said: str) -> None:
        is_protected = self._is_protected(self._name_service("db"))
        # A prune on the engine's own socket has taken an image that the user forbids to pull.
        if self._is_sound and "the pull policy is never" not in said:
            self.judge.failures.append(f"the forecast doubts a sound project: {said}")
        elif is_protected and not json.loads(self.type("status --json").out):
            self.judge.failures.append(f"status has no problem, against the forecast: {said}")

    def _allow_loss(self, sentence: str) -> None:
        """The database may return without the rows that the sentence gives up, and no others."""
        if (loss_s := parse_loss(sentence)) is None:
            self.judge.accept(DATA, self._read_last_backup(DATA))
            return
        since = self._loop.now - loss_s - _LOSS_TOLERANCE_S
        rows = self.judge.required[DATA]
        self.judge.accept(DATA, {row for row, time in rows.items() if time < since})

    def _await_return(
        self, service: str, lost: Machine | None, deadline: float, disaster: str
    ) -> None:
        def is_back() -> bool:
            if service == "db":
                return any(host is not lost for host, _ in self.judge.list_writers(DATA))
            return self._find_service_host(service) not in (None, lost)

        if not self._loop.run_until_complete(self._world.until(is_back, deadline - self._loop.now)):
            self.type("status")
            self.judge.failures.append(f"{service} has not returned as forecast from {disaster}")

    def _read_move_delay(self, host: Machine) -> int | None:
        """After how many seconds `whatif` has `web` run elsewhere; None if it does not promise that."""
        found = json.loads(self._terminal.ok(self._manager, "swarmd whatif --any-down --json"))
        (failure,) = (item for item in found["Hosts"] if item["NodeID"] == host.node_id)
        self._log(f"$ swarmd whatif\n{failure}")
        for effect in failure["Effects"]:
            if (effect["Service"], effect["Outcome"]) == ("blog_web", "moves"):
                return effect["DelaySeconds"]
        return None

    def _lose_host(self, service: str) -> None:
        home = self.judge.find_last_host(DATA)
        host = self._find_service_host(service) or home
        move_delay_s = self._read_move_delay(host)
        (sentence,) = self._read_forecast()["Outcomes"]
        delay_s = parse_failover_delay(sentence)
        restore = _RESTORE.search(sentence)
        if host is home and (delay_s or restore):
            self._allow_loss(sentence)
        elif host is home:
            self.judge.accept(DATA)
            if not _WARNING.search(sentence):
                self.judge.failures.append(f"the forecast neither promises nor warns: {sentence}")
        start = self._loop.now + _DETECTION_AND_START_S
        self._loop.call_soon(lambda: self._world.kill(host, power=True))
        if move_delay_s is not None:
            self._await_return("web", host, start + move_delay_s, "its host's death")
        if host is home and delay_s:
            self._await_return("db", host, start + delay_s, "its host's death")
        elif host is home and restore:
            self._terminal.wait(max(start - self._loop.now, 0))
            self._run_promised(restore[1], self._manager)
            self._await_return("db", host, self._loop.now + _RESTORE_S, "its host's death")

    def _run_promised(self, command: str, host: Machine) -> None:
        """Unlike `type`, this accepts no further loss."""
        try:
            ran = self._terminal.run(host, f"swarmd {command}")
        except AssertionError as error:
            if "the command does not end" not in str(error):
                raise
            self.type("volume ps")
            self.judge.failures.append(f"the command of the forecast does not end: {command}")
            return
        self._log(f"$ swarmd {command}\nexit status {ran.code}\n{ran.out}{ran.err}")
        if (
            "Choose one" in ran.err
        ):  # the swarm was restored before, and the user wants its last state
            self._run_promised(f"{command} {re.findall(r'--at [0-9a-f]+', ran.err)[-1]}", host)
        elif ran.code and not self._has_notes:  # the forecast says nothing of those
            self.judge.failures.append(f"the command of the forecast has failed: {command}")

    def _lose_pool(self) -> None:
        """A fail-over from the mirror is promised for this too."""
        home = self.judge.find_last_host(DATA)
        (sentence,) = self._read_forecast()["Outcomes"]
        if not (parse_failover_delay(sentence) and " or so" in sentence):
            return
        self._allow_loss(sentence)
        home.engine.pool_fault = "read-only"
        deadline = self._loop.now + _POOL_DETECTION_S + _DETECTION_AND_START_S
        self._await_return("db", home, deadline, "its pool's failure")

    def _lose_release(self) -> None:
        """The undo promises the data from before the release, and its own undo the rest."""
        rows = set(self.judge.required[DATA])
        self.type(f"service update -d --no-resolve-image --image web:2 {self._name_service('web')}")
        self._terminal.wait(30)
        undo = "stack rollback --with-data --no-resolve-image blog"
        if "--yes" not in self.type(undo).err:
            return
        undone_rows = set(self.judge.required[DATA])
        if redo := _REDO.search(self._undo(undo, rows)):
            self._terminal.wait(10)
            self._undo(f"{redo[1]} --no-resolve-image", undone_rows)

    def _undo(self, command: str, rows: set[str]) -> str:
        """Check that the database returns with these rows, and return what the command has printed."""
        self.judge.accept(DATA)
        ran = self.type(f"{command} --yes")
        if ran is None or ran.code:
            self.judge.failures.append("the undo has failed, against its forecast")
            return ""
        self._await_return("db", None, self._loop.now + _RESTORE_S, "a release")
        self._terminal.wait(2)
        if lost := rows - self.judge.read_rows(DATA):
            self.judge.failures.append(f"the undo lacks {min(lost)}, against its forecast")
        return ran.out + ran.err

    def _lose_all(self) -> None:
        status = self._read_forecast()
        said = [*status["Outcomes"], *status.get("Details", ())]
        sentence = next((text for text in said if text.startswith("If all hosts")), "")
        is_promised = "brings" in sentence if sentence else status["Homes"][0]["HasBackup"]
        if not is_promised:
            return
        if any(_UNSAVED in text for text in said):  # no new host meets the earlier constraints
            if not self._are_keys_refused:
                self.judge.failures.append("the forecast says that a deployment is still not saved")
            return
        self._allow_loss(sentence)
        for host in self._world.machines:
            self._loop.call_soon(lambda host=host: self._world.kill(host, power=True))
        new = self._manager = self._world._machine(len(self._world.machines) + 1)
        self._world.machines.append(new)
        if any(text.startswith("New hosts also need") for text in said):
            for host in self._world.machines:
                new.engine.images |= host.engine.images
        self._loop.call_soon(self._world.start, new)
        self._terminal.wait(5)
        archive = SimArchive(new.engine, lambda: True, self._world.storage)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(rebuild, "Restic", lambda: archive)
            patch.setattr(rebuild, "asyncio", SimpleNamespace(run=self._loop.run_until_complete))
            self._run_promised(
                f"restore --from {LOCATION} --secret-file {self._find_secret_file()} --nodes 1", new
            )
        self._await_return("db", None, self._loop.now + _RESTORE_S, "the loss of all hosts")

    def _find_secret_file(self) -> Path:
        """The file of `protect` if that has the present keys, or else one that the user writes."""
        keys = self._keys or {}
        for file in Path().glob("swarmd/backups-*.env"):
            if all(f"={key}\n" in file.read_text() for key in keys.values()):
                return file
        variables = {"RESTIC_PASSWORD": _PASSWORD, **keys}
        file = Path("backups.env")
        file.write_text("".join(f"{name}={text}\n" for name, text in variables.items()))
        return file
