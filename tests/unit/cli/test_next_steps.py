"""How `status` and a refusal print what happened and their next steps, also those of an older manager."""

import shlex
import time
from collections.abc import Iterator

import click
import pytest

from swarmd.cli.commands.status import problem_lines
from swarmd.cli.main import run
from swarmd.client import http
from swarmd.lib.advice import Advice, NextStep, decode_advice, encode_advice, merge_steps
from swarmd.model.grant_advice import advise_granting
from swarmd.model.node_steps import advise_joining
from tests.advice import parse_command

RESTORE = NextStep(
    "restore db.1", ("swarmd", "volume", "restore", "db.1"), "it loses rows", loses_data=True
)
LOGS = NextStep("read its log", ("swarmd", "node", "logs"), host="h3")
OLD = {
    "Key": "node/3",
    "Severity": "critical",
    "Title": "h3 is down",
    "Cause": "",
    "Command": "swarmd doctor",
    "Since": "",
    "Follows": "",
}


def print_status(*problems: http.Json) -> list[str]:
    return [click.unstyle(line).strip() for line in problem_lines(problems, 0, is_whole=True)]


@pytest.fixture
def _in_tokyo() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "JST-9")
        time.tzset()
        yield
    time.tzset()


def test_an_incident_has_each_step_once_and_the_safe_ones_first() -> None:
    advice = Advice("no heartbeat", (NextStep("start h3 again"), RESTORE))
    root = {**OLD, "Cause": str(advice), "Verdict": "db waits for it", **encode_advice(advice)}
    effect = {**OLD, "Key": "db", "Title": "db waits", "Follows": "node/3"}
    effect |= encode_advice(Advice("", (NextStep("wait"), LOGS, RESTORE)))
    assert print_status(root, effect) == [
        "CRITICAL  h3 is down. db waits for it.",
        "no heartbeat",
        "because of it: db waits",
        "Start h3 again",
        "To read its log, on h3: swarmd node logs",
        "To restore db.1 (it loses rows): swarmd volume restore db.1",
        "more: swarmd doctor",
    ]


def test_a_way_of_several_commands_is_one_step() -> None:
    way = LOGS._replace(then=(NextStep("wait for h3"), RESTORE))
    advice = Advice("no heartbeat", (way,))
    assert decode_advice(encode_advice(advice)) == advice
    assert print_status({**OLD, **encode_advice(advice)})[2:-1] == [
        "To read its log, on h3: swarmd node logs",
        "Then wait for h3",
        "Then, to restore db.1 (it loses rows): swarmd volume restore db.1",
    ]
    assert str(advice) == (
        "no heartbeat. To read its log, run `swarmd node logs` on h3. Then wait for h3. "
        "Then, to restore db.1 (it loses rows), run `swarmd volume restore db.1`"
    )


@pytest.mark.usefixtures("_in_tokyo")
def test_a_problem_without_steps_is_printed_in_the_readers_time_and_its_commands_stay() -> None:
    at = "2027-01-04T17:51:22Z"
    cause = f"rpc error: code = Unknown desc = since {at}, not 2027-13-45T99:00:00Z: `x --at {at}`"
    assert print_status({**OLD, "Cause": cause}) == [
        "CRITICAL  h3 is down",
        f"since 2027-01-05 02:51:22, not 2027-13-45T99:00:00Z: `x --at {at}`",
        "next: swarmd doctor",
    ]


@pytest.mark.parametrize("word", ["a b", "$(reboot)", "it's", "`id`", "a;b #c"])
def test_a_shell_reads_an_argument_as_one_word(word: str) -> None:
    assert shlex.split(NextStep("x", ("swarmd", word)).command, comments=True) == ["swarmd", word]


@pytest.mark.parametrize("command", ["node ls", "volume ps"])
def test_a_refusal_has_a_line_for_each_step(
    command: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    advice = Advice("no", (NextStep("wait\n\x1b[2J"), RESTORE._replace(args=("swarmd", "a\nb"))))

    def refuse(*_args: object, **_options: object) -> None:
        raise http.ApiError(400, f"rpc error: code = Unknown desc = {advice}", advice=advice)

    monkeypatch.setattr(http.Client, "call", refuse)
    assert run(["-H", "unix:///unused", *command.split()]) == 1
    assert capsys.readouterr().err.splitlines() == [
        "Error response from daemon: no",
        r"  Wait\n\x1b[2J",
        r"  To restore db.1 (it loses rows): swarmd 'a\nb'",
    ]


@pytest.mark.parametrize(
    ("caller", "command"),
    [
        ("ci(token)", "swarmd token update --grant-add 'bind=/a b' ci"),
        ("ada via ci(token)", "swarmd user update --grant-add 'bind=/a b' ada"),
        ("dana(token=laptop)", "swarmd user update --grant-add 'bind=/a b' dana"),
        ("dana via uid=0", "swarmd user update --grant-add 'bind=/a b' dana"),
    ],
)
def test_a_grant_goes_to_whoever_has_the_callers_rights(caller: str, command: str) -> None:
    step = advise_granting(caller, ["bind=/a b"])
    parse_command(step.args)
    assert step.command == command


def test_ways_that_begin_with_the_same_command_are_both_kept() -> None:
    first = advise_joining("h2")
    second = advise_joining("h3")
    again = advise_joining("h2", ", if that host still has the data")
    assert merge_steps([first, second, again]) == [first, second]
