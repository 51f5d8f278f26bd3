"""Named swarms, pins and releases in order, against a canned daemon for each swarm."""

import contextlib
import io
import json
import re
import socket
from pathlib import Path

import pytest

from swarmd.cli.commands import completion, project
from swarmd.cli.commands.hosts.joining import _READDRESS
from swarmd.cli.main import root, run
from swarmd.client import https, remembered
from swarmd.errors import PreconditionError
from swarmd.health.doctor.swarm_findings import _advise_on_certificate
from swarmd.lib.advice import Advice, encode_advice
from swarmd.model.node_steps import QUORUM_STEPS
from swarmd.wire.errors import LEAVE_SWARM_MODE, explain_expiry
from tests.unit.cli.canned import Answer, serving
from tests.unit.cli.conftest import Ran

SERVICES = "name: shop\nservices: {web: {image: busybox}}\n"
PROGRESS = "GET /swarmd/stacks/shop/progress"
PROJECT_COMMANDS = [
    *("up", "pull", "down", "down -v", "down -p other", "ps", "logs", "stop", "start", "restart"),
    *("run web true", "exec -T web true", "forward web 80", "cp web:/a a", "top web"),
    *("volume backup web", "volume backups", "volume restore web", "volume restore --lost"),
    *("volume move web", "volume cancel web", "volume export web a.tar", "volume import web ."),
    "volume accept-loss web",
    *("stack deploy --atomic -c compose.yaml shop", "stack plan -c compose.yaml shop"),
]


class Laptop:
    def __init__(self, swarms, capture, monkeypatch):
        self.swarms = swarms
        self._capture = capture
        self._monkeypatch = monkeypatch

    def __call__(self, line, stdin=""):
        """The line may begin with variables, and `{staging}` stands for that swarm's host."""
        words = line.format(**{name: swarm.host for name, swarm in self.swarms.items()}).split()
        for swarm in self.swarms.values():
            swarm.asked.clear()
        with self._monkeypatch.context() as patch:
            while words[0][0].isupper():
                patch.setenv(*words.pop(0).split("="))
            patch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(stdin.encode())))
            return Ran(run(words), *self._capture.readouterr())

    @property
    def contacted(self):
        return [name for name, swarm in self.swarms.items() if swarm.asked]


def pin(value):
    Path("compose.yaml").write_text(f"x-swarmd-swarm: {value}\n{SERVICES}")


@pytest.fixture
def laptop(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))  # no docker command may replace this process
    monkeypatch.delenv("SWARMD_HOST", raising=False)
    monkeypatch.setattr(remembered, "_OWN_DAEMON", ())
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    Path("compose.yaml").write_text(SERVICES)
    with contextlib.ExitStack() as stack:
        swarms = {}
        for name in ("default", "staging", "prod"):
            (tmp_path / name).mkdir()
            answers = {
                "GET /info": Answer({"Swarm": {"ControlAvailable": True, "Cluster": {"ID": name}}}),
                "GET /swarmd/problems": Answer([]),
                "GET /secrets": Answer([]),
                PROGRESS: Answer({"Services": [{"Name": "shop_web", "State": "done"}]}),
            }
            swarms[name] = stack.enter_context(serving(tmp_path / name, answers))
        remembered.keep("swarm", {"Host": swarms["default"].host})  # as version 0.3.0 wrote it
        laptop = Laptop(swarms, capsys, monkeypatch)
        assert laptop("remote add staging {staging}").code == 0
        assert laptop("SWARMD_SWARM=prod remote add prod {prod}").code == 0
        yield laptop


@pytest.mark.parametrize(
    ("choice", "swarm"),
    [
        ("", "default"),
        ("--swarm staging", "staging"),
        ("SWARMD_SWARM=prod", "prod"),
        ("SWARMD_SWARM=prod --swarm default", "default"),
        ("SWARMD_SWARM=prod -H {staging}", "staging"),
        ("SWARMD_HOST={prod} --swarm staging", "staging"),
    ],
)
def test_a_flag_comes_before_a_variable_and_the_default(laptop, choice, swarm):
    assert (laptop(f"{choice} secret ls").code, laptop.contacted) == (0, [swarm])


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--swarm prdo secret ls", "no swarm named prdo, only prod, staging"),
        ("up --swarm prod", "comes before the command"),
        ("--swarm= secret ls", "invalid swarm name"),
        ("--swarm ../swarm secret ls", "invalid swarm name"),
        ("--swarm prod -H {prod} secret ls", "exclude each other"),
        ("SWARMD_SWARM=prod SWARMD_HOST={prod} secret ls", "exclude each other"),
        ("--swarm staging --swarm prod down", "only `swarmd up`"),
        ("--swarm staging,prdo up", "no swarm named prdo"),
        ("--swarm staging,prod up -d", "leave out --detach"),
        ("--swarm staging,prod up --node a", "nodes of one swarm"),
        ("--swarm prod status --all-swarms", "leave out"),
        ("remote add prod {staging}", "named prod already"),
        ("remote add default {staging}", "named default already"),
        ("remote add new https://127.0.0.1:1", "--token-stdin"),
        ("remote add --token-stdin new https://127.0.0.1:1", "is no token"),
        ("remote rm default", "named no swarm"),
        ("node add --new-swarm prod localhost", "named prod already"),
    ],
)
def test_bad_input_reaches_no_swarm(laptop, line, message):
    result = laptop(line)
    assert message in result.err
    assert (bool(result.code), laptop.contacted) == (True, [])


def test_names_are_listed_completed_and_forgotten(laptop):
    assert laptop.swarms["prod"].host in laptop("remote ls").out
    assert [item.value for item in completion.items(root, ["--swarm"], "s")] == ["staging"]
    list(completion.items(root, ["--swarm", "prod", "secret", "rm"], ""))
    assert laptop.contacted == ["prod"]
    assert (laptop("remote rm prod").code, laptop.contacted) == (0, [])
    assert laptop("remote ls -q").out == "default\nstaging\n"


def test_each_swarm_gets_only_its_own_token(laptop, monkeypatch):
    def connect(host, _timeout):
        connection = socket.socket(socket.AF_UNIX)
        swarm = laptop.swarms[host.removeprefix("https://")]
        connection.connect(swarm.host.removeprefix("unix://"))
        return connection

    monkeypatch.setattr(https, "connected", connect)
    tokens = {name: f"SWMAPI-1-{n:032}-{n:064}" for n, name in enumerate(laptop.swarms)}
    monkeypatch.setenv("SWARMD_TOKEN", tokens.pop("default"))
    for name, token in tokens.items():
        laptop(f"remote rm {name}")
        laptop(f"remote add --token-stdin {name} https://{name}", stdin=f"{token}\n")
        assert Path(remembered.file(f"swarms/{name}")).stat().st_mode & 0o777 == 0o600
    assert laptop("status --all-swarms").code == 0
    for name, token in tokens.items():
        [request] = laptop.swarms[name].asked
        assert request.headers["authorization"] == f"Bearer {token}"
    remembered.keep("swarms/prod", {"Host": "https://prod"})
    assert (laptop("--swarm prod secret ls").code, laptop.contacted) == (1, [])


# ---- pins


@pytest.mark.parametrize("command", PROJECT_COMMANDS)
def test_each_command_of_a_project_obeys_its_pin(laptop, command):
    pin("prod")
    laptop(command)
    assert laptop.contacted == ["prod"]
    result = laptop(f"SWARMD_SWARM=staging {command}")
    assert "compose.yaml:1 pins the project to prod, but SWARMD_SWARM names staging" in result.err
    assert (result.code, laptop.contacted) == (1, [])
    for unusable in ("elsewhere", "${UNSET}", "[]", "{a: b}", "[broken"):
        pin(unusable)
        result = laptop(command)
        assert (result.code, laptop.contacted, "compose.yaml" in result.err) == (1, [], True)


def test_a_host_must_be_a_manager_of_the_pinned_swarm(laptop):
    pin("prod")
    other = laptop.swarms["staging"]
    assert "but SWARMD_HOST names unix://" in laptop("SWARMD_HOST={staging} down").err
    assert [request.line for request in other.asked] == ["GET /info"]
    other.answers |= {**laptop.swarms["prod"].answers, "GET /services": [Answer([])]}
    assert "pins" not in laptop("-H {staging} ps").err
    assert other.queries("GET /services")


@pytest.mark.parametrize(
    ("override", "swarms"),
    [
        ("x-other: 1", ["prod"]),
        ("x-swarmd-swarm: ${STAGE:-staging}", ["staging"]),
        ("x-swarmd-swarms: [staging]", []),
        ("x-swarmd: {swarm: staging}", []),
        ("x-swarmd-swarm: !reset", ["default"]),
        ("x-swarmd-swarm: [staging, prod]", []),
        ("services: {web: {x-swarmd-swarm: staging}}", []),
    ],
)
def test_the_last_file_decides(laptop, override, swarms):
    pin("prod")
    Path("compose.override.yaml").write_text(override)
    laptop("down")
    assert laptop.contacted == swarms


@pytest.mark.parametrize(("choice", "swarms"), [("", []), ("--swarm prod", ["prod"])])
def test_a_commit_never_chooses_the_swarm(laptop, monkeypatch, choice, swarms):
    def fetch(_url, _ref, folder):
        folder.mkdir()
        (folder / "compose.yaml").write_text(f"x-swarmd-swarm: prod\n{SERVICES}")
        return "0" * 40

    monkeypatch.setattr("swarmd.deploy.git.fetch", fetch)
    result = laptop(f"{choice} up --git shop.git")
    assert (laptop.contacted, "without --swarm" in result.err) == (swarms, not swarms)


# ---- releases


@pytest.fixture
def deployed(monkeypatch):
    """The swarms that `up` began to deploy to.  It fails on the one that its message names."""
    swarms = []

    def deploy(_project, _request, flags, session, _printer):
        swarms.append(session.swarm)
        if session.swarm == flags["message"]:
            raise PreconditionError("see `swarmd logs`")
        return 2 if flags["dry_run"] and session.swarm == "staging" else 0

    monkeypatch.setattr(project, "_deploy", deploy)
    return swarms


@pytest.mark.parametrize(
    ("line", "code", "order"),
    [
        ("up", 0, ["staging", "prod"]),
        ("up --dry-run", 2, ["staging", "prod"]),
        ("--swarm prod up", 0, ["prod"]),
        ("--swarm staging,default up", 1, []),
    ],
)
def test_a_pin_gives_the_order(laptop, deployed, line, code, order):
    pin("[staging, prod]")
    assert (laptop(line).code, deployed) == (code, order)


def test_a_release_stops_at_the_first_failure(laptop, deployed):
    result = laptop("--swarm default,staging,prod up -m staging")
    assert (result.code, deployed) == (1, ["default", "staging"])
    assert result.err.startswith("see `swarmd --swarm staging logs`\nStopped at staging")
    assert result.err.endswith("Deployed: default.  Not touched: prod.\n")


def test_the_first_of_several_swarms_never_stands_for_all(laptop, monkeypatch):
    monkeypatch.setattr(project.up, "callback", lambda session, _args, **_flags: session.client)
    assert "works on a single swarm" in laptop("--swarm staging,prod up").err


def test_a_waiting_canary_holds_the_release(laptop, deployed):
    waiting = {"Services": [{"Name": "shop_web", "State": "waiting"}]}
    laptop.swarms["staging"].answers[PROGRESS] = [Answer(waiting)]
    assert (laptop("--swarm staging,prod up").code, deployed) == (1, ["staging"])


# ---- status


def problem(severity, command=""):
    empty = dict.fromkeys(("Kind", "Follows", "Since", "Cause"), "")
    return {"Key": "key", "Severity": severity, "Title": "web is down", "Command": command, **empty}


@pytest.mark.parametrize(
    ("answer", "code", "text"),
    [
        (Answer([]), 0, "Nothing is wrong."),
        (Answer([problem("warning")]), 0, "WARNING   web is down"),
        (Answer([problem("critical")]), 1, "CRITICAL  web is down"),
        (Answer({"message": "no leader"}, 503), 1, "UNKNOWN"),
        (Answer(b"<html>"), 1, "UNKNOWN"),
    ],
)
def test_the_status_of_all_is_that_of_the_worst(laptop, answer, code, text):
    laptop.swarms["prod"].answers["GET /swarmd/problems"] = [answer]
    result = laptop("status --all-swarms")
    assert (result.code, laptop.contacted) == (code, list(laptop.swarms))
    assert f"prod     {text}" in result.out


def test_an_unreachable_or_damaged_swarm_is_not_fine(laptop, tmp_path):
    (tmp_path / "prod/canned.sock").unlink()
    Path(remembered.file("swarms/staging")).write_text("{")
    result = laptop("status --all-swarms --json")
    unknown = [report["Swarm"] for report in json.loads(result.out) if "Problems" not in report]
    assert (result.code, unknown) == (1, ["prod", "staging"])


def test_a_default_with_a_name_is_asked_once(laptop):
    laptop("remote add home {default}")
    assert "default" not in laptop("status --all-swarms").out


def test_advice_names_its_swarm_unless_it_is_for_a_node(laptop):
    problems = [problem("warning", text) for text in ("swarmd node ls", "swarmd doctor  # on a")]
    laptop.swarms["prod"].answers |= {
        "GET /swarmd/operations": [Answer({})],
        "GET /swarmd/problems": [Answer(problems)],
        **{line: [Answer([])] for line in ("GET /nodes", "GET /services")},
    }
    output = laptop("--swarm prod status").out
    assert "next: swarmd --swarm prod node ls" in output
    assert "next, on a: swarmd doctor" in output


@pytest.mark.parametrize(
    "advice",
    [
        Advice(_advise_on_certificate("unknown ca")),
        Advice("", QUORUM_STEPS),
        Advice("", [_READDRESS]),
        Advice("", explain_expiry("h2", is_manager=True).steps[2:]),
        Advice(LEAVE_SWARM_MODE),
    ],
)
@pytest.mark.parametrize("has_steps", [True, False])
def test_a_step_for_another_host_is_not_pointed_at_this_swarm(laptop, advice, has_steps):
    shown = problem("warning", "swarmd node ls") | {"Cause": str(advice)}
    laptop.swarms["prod"].answers |= {
        "GET /swarmd/operations": [Answer({})],
        "GET /swarmd/problems": [Answer([shown | (encode_advice(advice) if has_steps else {})])],
        **{line: [Answer([])] for line in ("GET /nodes", "GET /services")},
    }
    output = laptop("--swarm prod status").out
    commands = "(swarm leave|swarm init|recover|backup|import)"
    assert re.search(f"swarmd {commands}", output)
    assert not re.search(f"--swarm prod {commands}", output)


@pytest.mark.parametrize(
    ("line", "swarm"),
    [
        ("--swarm prod service ls", "prod"),
        ("SWARMD_SWARM=prod service ls --format json", "prod"),
        ("SWARMD_SWARM=prod --swarm default service ls", "default"),
        ("ps", "staging"),
    ],
)
def test_the_daemons_advice_names_the_swarm(laptop, line, swarm):
    pin("staging")
    advice = (
        "run `{0} stack rm a && {0} -p a up`; swarmd is old: `swarmd version`, `sudo swarmd doctor`, "
        "`swarmd swarm leave` on b, swarmd swarm join --token T"
    )
    refusal = Answer({"message": advice.format("swarmd")}, 409)
    laptop.swarms[swarm].answers["GET /services"] = [refusal]
    assert advice.format(f"swarmd --swarm {swarm}") in laptop(line).err
    assert "--swarm" not in laptop(f"-H {{{swarm}}} service ls").err


@pytest.mark.parametrize(
    "line", ["status --json", "stack config -c compose.yaml", "config inspect a"]
)
def test_data_that_looks_like_advice_stays(laptop, line):
    Path("compose.yaml").write_text("services: {web: {image: a, labels: {a: swarmd node ls}}}")
    laptop.swarms["prod"].answers |= {
        "GET /swarmd/operations": [Answer({})],
        "GET /swarmd/problems": [Answer([problem("warning", "swarmd node ls")])],
        "GET /configs/a": [Answer({"ID": "a", "Spec": {"Labels": {"a": "swarmd node ls"}}})],
    }
    assert "swarmd node ls" in laptop(f"--swarm prod {line}").out
