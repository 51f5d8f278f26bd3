"""A user who does what swarmd prints, and the fifth rule.

5. After a refusal, and while `status` has a problem, the first advice ends the trouble within three
   steps.  It loses no row unless it says so.

That is tried in a fork of the process, so the sequence itself goes on with its troubles, and piles
others on them.  A search for the failures of another rule tries none, as with the code of a release.
"""

import contextlib
import io
import json
import os
import re
import shutil
import tempfile
import textwrap
import traceback
import warnings
from collections import Counter
from collections.abc import Callable, Iterator
from importlib import import_module

import pytest

from tests.sim.commands import compose
from tests.sim.commands.judge import DATA, FILES
from tests.sim.commands.user import SETTLE_S, User

MAX_STEPS = 3
#: How long the user gives a step to take effect, and a wait to end.
_EFFECT_S = 10
_WAIT_S = 120
_LOOK_INTERVAL_S = 5
#: They print the steps of a refusal, and those of `status`.
_PRINTERS = ("swarmd.cli.main", "swarmd.cli.format.problems")
#: The work that advice leaves to the user's hands, by its words.
_BY_HAND = {
    r"start h\d again|run the printed command on h\d|start the (host|node) that": "revive",
    "check .* that its host is in `swarmd node ls`": "revive",
    "deploy (it as )?blog_db again": "deploy_as db",
    "deploy (it as )?blog_pg again": "deploy_as pg",
    "mount blog_data in blog_web too": "layout lent",
    "deploy each volume with a service of its own": "layout apart",
    "add a host (with a pool|that can run it)": "add_host worker",
    "run three managers": "add_host manager manager",
    "docker (update --restart=no|stop|kill|compose -p blog stop)": "stop_compose",
    "^(deploy|try) again$": "nothing",  # the refused command is typed again anyway
    "remove the cause, and wait for the next attempt": "clear_folders",
    "load the image on": "load_images",
    "give all of the project's files|mount that absolute path at": "use_composes_files",
    "give it another `name`": "rename_volume",
    "to give the swarm new keys, export|export new keys": "rotate_keys",
}
#: These refusals leave nothing to mend, so there is nothing to follow.
_FINAL_REFUSALS = (
    # What the user has asked for is not there.
    "not found",
    "no such service",
    "there is no stack or service",
    "nothing works on the data",
    "is sticky, so name the node",
    "has no backup: check the name",
    "has no earlier revision",
    "does not have a previous spec",
    "has no data from before a release",
    r"the data of revision \d+ is not saved",
    # It is so already, or must not be.
    "is in the pool of this node already",
    "[Cc]hoose another --name",
    "was handed back already",
    "keep one replica",
    # Data stays, unless the user no longer wants it.
    "if that is no longer needed",
    "Only if that data is no longer wanted",
    "To delete those writes for good",
)
#: These problems say that they end after ten minutes or a day, which no sequence has.
_ENDS_WITH_TIME = re.compile("This is listed until|That ends by itself")
#: A command has stopped waiting.  `status` says for what.
_TIMEOUT = "has passed"
_QUESTION = re.compile(
    r"add:? (--yes|--discard-changes|--abandon-data|(?<=replace it, add )--replace)\.?$"
)
#: By volume, the warnings of a hand-back that Compose does not get its rows.
_LEFT_BEHIND = {
    DATA: f"/var/lib/postgresql/data of \\S+ gets nothing|volume {DATA} does not come along",
    FILES: f"/files of \\S+ gets nothing|volume {FILES} does not come along",
}
_NEEDLESS_FLAG = re.compile(r"leave out( --[\w-]+)$", re.MULTILINE)
_REMOVED_HOST = re.compile(r"join (\w+) to the swarm again, if that host still has the data")
_HANDED_BACK = re.compile(r"Docker Compose on (\w+), which has its data: let Compose create")


@contextlib.contextmanager
def record_steps() -> Iterator[list]:
    """The steps that the command line prints meanwhile."""
    printed = []

    def record(step) -> list[str]:
        printed.append(step)
        return import_module("swarmd.lib.advice").format_step(step)

    with pytest.MonkeyPatch.context() as patch:
        for name in _PRINTERS:
            with contextlib.suppress(ModuleNotFoundError):
                patch.setattr(import_module(name), "format_step", record, raising=False)
        yield printed


class Reader(User):
    #: off while the user follows advice, and in a search for the failures of another rule
    tries_advice = True
    #: the troubles whose advice was tried, by `_generalize`
    _tried: frozenset[str] = frozenset()
    #: those that the last command has printed
    _steps: tuple = ()
    #: the last command that was advised and its outcome, if it was refused
    _refused_advice: tuple | None = None

    def type(self, command, host=None, **options):
        with record_steps() as printed:
            ran = super().type(command, host, **options)
        self._steps = tuple(filter(self._applies, printed))
        is_refused = ran and ran.code == 1 and not command.startswith("status")
        if is_refused and self.tries_advice and not _is_final(ran):
            self._try({_generalize(ran.err)}, lambda: self._overcome(command, host, ran))
        return ran

    def _applies(self, step) -> bool:
        """The user knows whether a host is missing or is gone for good, which swarmd cannot tell."""
        missing = self._dead | {host.name for host in self._world.machines if not host.node_id}
        if removed := _REMOVED_HOST.match(step.purpose):
            return removed[1] in missing
        return bool(missing) or not step.purpose.endswith("if that is missing")

    def take(self, step: str) -> None:
        super().take(step)
        if self.tries_advice:
            self._try({incident["Trouble"] for incident in self._list_incidents()}, self._mend_all)

    def _try(self, troubles: set[str], follow: Callable[[], None]) -> None:
        def work() -> list[str]:
            self.tries_advice = False
            self._terminal.calls_left = None
            self.judge.failures.clear()
            follow()
            self.judge.check_copies(was_asked=self._may_delete)
            return [*self.judge.failures, *self._world.violations]

        if not troubles <= self._tried:
            story, failures = _run_in_fork(work)
            print(textwrap.indent(story, "    | "))  # noqa: T201 - pytest shows it after a failure
            self.judge.failures += failures
            self._tried |= troubles

    # ---- refusals

    def _overcome(self, command: str, host, ran) -> None:
        """After each step, the refused commands are typed again.  One that was advised may be among them."""
        refused = [command]
        for _ in range(MAX_STEPS):
            self._refused_advice = None
            refused[-1] = self._answer(refused[-1], ran.err)
            if self.judge.failures:
                return
            if self._refused_advice:
                advised, ran = self._refused_advice
                refused.append(advised)
                continue
            while (ran := self._type_with_yes(refused[-1], host)) and (
                ran.code == 0 or _is_final(ran)
            ):
                refused.pop()
                if not refused:
                    return
            if ran is None:
                break
        self.judge.failures.append(f"the advice does not lead to `{command}`: {ran and ran.err}")

    def _answer(self, command: str, refusal: str) -> str:
        """Follow a refusal's first advice, and return the command to type again."""
        if flag := _NEEDLESS_FLAG.search(refusal):
            return re.sub(f"{flag[1]}( never)?", "", command)  # --pull has a value
        if _QUESTION.search(refusal):
            self._log("the user says yes")
        elif self._steps:
            step = self._steps[0]
            self._take_step(step)
            if any("without a take-over" in part.purpose for part in step.then):
                return command.replace(" --take-over", "")
        elif not (self._follow_sentence(refusal) or self._mend_first()):
            self.judge.failures.append(f"no advice for `{command}`: {refusal}")
        return command

    # ---- problems

    def _list_incidents(self) -> list[dict]:
        """The problems of `status` that follow from no other, and that a person can end."""
        calls_left = self._terminal.calls_left
        self._terminal.calls_left = None
        problems = json.loads(self._terminal.run(self._manager, "swarmd status --json").out or "[]")
        self._terminal.calls_left = calls_left
        incidents = [problem for problem in problems if not problem["Follows"]]
        for position, incident in enumerate(incidents):
            parts = (p for p in problems if incident["Key"] in (p["Key"], p["Follows"]))
            incident["Trouble"] = _generalize(" ".join(p["Title"] + p["Cause"] for p in parts))
            incident["Position"] = position
        return [incident for incident in incidents if not _ENDS_WITH_TIME.search(incident["Cause"])]

    def _mend_all(self) -> None:
        """Each incident has its three steps, also one that the mending of another has revealed."""
        taken = Counter()
        while not self.judge.failures:
            new = (
                i
                for i in self._list_incidents()
                if i["Trouble"] not in self._tried or taken[i["Key"]]
            )
            if (incident := next(new, None)) is None:
                return
            taken[incident["Key"]] += 1
            if taken[incident["Key"]] > MAX_STEPS:
                self.judge.failures.append(f"the advice does not end this: {incident['Title']}")
            else:
                self._mend(incident)

    def _mend_first(self) -> bool:
        """Follow the first advice of `status`; False if it has no problem."""
        incidents = self._list_incidents()
        if incidents:
            self._mend(incidents[0])
        return bool(incidents)

    def _mend(self, incident: dict) -> None:
        """Follow the first advice in the incident's paragraph."""

        def is_over() -> bool:
            return all(other["Key"] != incident["Key"] for other in self._list_incidents())

        paragraph = self.type("status --all").out.split("\n\n")[1 + incident["Position"]]
        words = paragraph.lower()
        steps = (step for step in self._steps if (step.line or step.purpose).lower() in words)
        if step := next(steps, None):
            self._take_step(step, is_over)
        elif not self._follow_sentence(f"{incident['Cause']} {incident['Command']}"):
            self.judge.failures.append(f"no advice for this problem: {paragraph}")

    def do_advice(self, choice: str) -> None:
        """Run one of the commands that `status` advises; the first is the safe one."""
        self._terminal.calls_left = None
        self.type("status")
        # `revive` is what joins a host.
        if commands := [
            step for step in self._steps if step.args and "join-token" not in step.args
        ]:
            step = commands[int(choice) % len(commands)]
            self._run_advised(step.line, may_lose=step.loses_data)

    # ---- advice

    def _take_step(self, step, is_over: Callable[[], bool] = lambda: False) -> None:
        self._log(f"the user follows: {step.purpose}")
        is_wait = step.purpose.startswith("wait ")
        if step.args:
            self._run_advised(step.line, may_lose=step.loses_data)
        elif not (is_wait or self._work_by_hand(step.purpose)):
            self.judge.failures.append(f"the user cannot follow this advice: {step.purpose}")
        for _ in range((_WAIT_S if is_wait else _EFFECT_S) // _LOOK_INTERVAL_S):
            self._terminal.wait(_LOOK_INTERVAL_S)
            if is_over():
                return
        for part in step.then:
            self._take_step(part, is_over)

    def _follow_sentence(self, text: str) -> bool:
        """Advice that is no step may lose data only if it says so just before its command."""
        if _TIMEOUT in text:
            return False
        if not self._work_by_hand(text):
            commands = _list_quoted_commands(text)
            if not commands:
                return False
            may_lose = f"(it loses the later writes), run `{commands[0]}`" in text
            self._run_advised(commands[0], may_lose=may_lose)
        self._terminal.wait(_EFFECT_S)
        return True

    def _run_advised(self, command: str, *, may_lose: bool) -> None:
        """The user deploys with the usual flags, and does not watch an update."""
        if command == "swarmd status":
            self._mend_first()
            return
        if command.startswith("docker "):
            if not self._work_by_hand(command):
                self.judge.failures.append(f"the user cannot run this: {command}")
            return
        command = re.sub("^up", self._up, command.removeprefix("swarmd "))
        command = re.sub(r"^service (update|scale)", r"\g<0> --detach", command)
        ran = self._type_with_yes(command, may_lose=may_lose)
        self._refused_advice = (command, ran) if ran and ran.code else None

    def _type_with_yes(self, command: str, host=None, **options):
        """Without a terminal, a question is a refusal that names a flag."""
        ran = self.type(command, host, **options)
        if ran and ran.code and (question := _QUESTION.search(ran.err)):
            for volume, warning in _LEFT_BEHIND.items():
                if re.search(warning, ran.err):
                    self.judge.accept(volume)
            return self.type(f"{command} {question[1]}", host, **options)
        return ran

    def _work_by_hand(self, advice: str) -> bool:
        if work := _find_work(advice):
            name, *args = work.split()
            getattr(self, f"do_{name}")(*args)
        return bool(work)

    def do_nothing(self) -> None:
        pass

    def do_load_images(self) -> None:
        view = self._manager.daemon.view()
        for host in self._world.machines:
            host.engine.images |= {view.spec(service).image for service in view.services().values()}

    def do_use_composes_files(self) -> None:
        _, self._name, self._layout = self._compose
        self._write_project()

    def do_add_host(self, *roles: str) -> None:
        for role in roles:
            host = self._world._machine(len(self._world.machines) + 1)
            host.engine.has_pool = True
            host.engine.images |= self._manager.engine.images
            self._world.machines.append(host)
            self._loop.call_soon(self._world.start, host)
            self._terminal.wait(1)
            self._join(host, role)

    def do_deploy_as(self, name: str) -> None:
        self._name = name
        self._deploy()

    def do_stop_compose(self) -> None:
        for host in self._world.machines:
            for container in host.engine.list_compose_containers("blog"):
                host.engine.exited(container.id, 0)

    def do_rename_volume(self) -> None:
        self._volume_name = "other_data"
        self._write_project()

    # ---- the end

    def _take_over_again(self, name: str) -> None:
        host = next(host for host in self._world.machines if host.name == name)
        compose.create(host)
        self.type(f"{self._up} --take-over")
        compose.remove(host)

    def finish(self) -> None:
        """With all hosts back, the advice leads to a database that serves."""
        self._terminal.calls_left = None
        self.take("revive")
        self.take("wait 20")
        if self._has_compose_last_row():
            self.take("take_over")
        if self._compose and not self._has_compose_last_row():
            compose.remove(self._compose[0])
        self._name = self._find_name()
        self._layout = "plain"
        self._write_project()
        self.type("stop")
        for attempt in range(6):
            ran = self.type(self._up)
            steps = self._steps
            self._terminal.wait(SETTLE_S)
            if ran.code == 0 and any(self.judge.list_writers(DATA)):
                return
            if "mark it `external: true`" in ran.err:  # a preview came first after `down --volumes`
                self._is_external = True
                self._write_project()
            elif host := _HANDED_BACK.search(ran.err):  # the swarm has forgotten a take-over
                self._take_over_again(host[1])
            elif steps and not self._list_incidents():  # `status` is silent about a removed project
                self._take_step(steps[0])
            else:
                self.do_advice(str(attempt // 3))
            self._terminal.wait(SETTLE_S)
        self.judge.failures.append("the advice does not bring the database back")


def _is_final(ran) -> bool:
    return any(re.search(words, ran.err) for words in _FINAL_REFUSALS)


def _find_work(advice: str) -> str:
    return next(
        (work for words, work in _BY_HAND.items() if re.search(words, advice, re.IGNORECASE)), ""
    )


def _list_quoted_commands(text: str) -> list[str]:
    """Those of the last line: warnings come before a refusal."""
    return re.findall(r"`(swarmd [^`]+)`", text.strip().rpartition("\n")[2])


def _generalize(trouble: str) -> str:
    """Another time or age makes no new trouble."""
    return re.sub(r"(\d+m)?\d+s\b|\d\d:\d\d:\d\d", "", trouble)


def _run_in_fork(work: Callable[[], list[str]]) -> tuple[str, list[str]]:
    """What the work prints and returns in a copy of this process, and of its directory."""
    with tempfile.TemporaryDirectory() as copy, tempfile.TemporaryFile("w+") as report:
        shutil.copytree(".", copy, dirs_exist_ok=True)
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            child = os.fork()  # the simulator has no threads, and the copy needs none of pytest's
        if not child:
            try:
                os.chdir(copy)
                json.dump(_capture(work), report)
                report.flush()
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        report.seek(0)
        return json.load(report)


def _capture(work: Callable[[], list[str]]) -> tuple[str, list[str]]:
    with contextlib.redirect_stdout(io.StringIO()) as story:
        try:
            failures = work()
        except Exception, pytest.fail.Exception:
            failures = [f"following the advice has raised {traceback.format_exc()}"]
    return story.getvalue(), failures
