"""`swarmd node logs` prints a daemon's log as text, follows it, and needs no daemon on its host."""

from pathlib import Path

import pytest

from swarmd.cli.commands import node_logs
from swarmd.config import DaemonConfig
from swarmd.errors import ErrorCode
from tests.unit.cli.canned import Answer
from tests.unit.cli.commands.helpers.node_logs import entry
from tests.unit.cli.conftest import Cli
from tests.unit.health.doctor.helpers.log_files import write

LOGS = "GET /swarmd/nodes/host2/logs"


def page(*numbers: int) -> Answer:
    return Answer({"Entries": [entry(number) for number in numbers]})


def test_text_stays_text_and_lost_entries_are_counted(cli: Cli) -> None:
    odd = entry(1, "a\x1b[2J", Fields={"err": "x\ny"}, Traceback="Error: \x9b\nforged")
    cli.answers({LOGS: {"Entries": [odd, entry(4)]}})
    lines = cli("node", "logs", "host2", "-n", "5", "--since", "1").out.splitlines()
    assert lines.pop(3).startswith("(2 lost")
    assert lines == [
        r"1970-01-01T00:00:01.500Z INFO a\x1b[2J err=x\ny",
        r"    Error: \x9b",
        "    forged",
        "1970-01-01T00:00:01.500Z INFO e4",
    ]
    assert cli.canned.queries(LOGS) == [{"since": "1", "tail": "5"}]


def test_following_waits_for_a_restart_and_ends_with_the_node(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_logs, "_POLL_INTERVAL_S", 0)
    away = Answer({"message": "is down"}, 503)
    gone = Answer({"message": "not found"}, 404)
    cli.answers({LOGS: [page(7), page(), away, away, page(8, 9), gone]})
    ran = cli("node", "logs", "-f", "-n", "0", "host2")
    assert [line.split()[-1] for line in ran.out.splitlines()] == ["e8", "e9"]
    assert (ran.code, ran.err.count("Waiting for the node")) == (1, 1)
    assert [one.get("after") for one in cli.canned.queries(LOGS)] == [None, *"77779"]


def test_a_bad_count_gets_the_next_step(cli: Cli) -> None:
    assert "use a whole number, or all" in cli("node", "logs", "-n", "x").err


def test_without_a_daemon_the_files_of_this_host_are_read(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "swarmd.cli.commands.node_logs.DaemonConfig", lambda: DaemonConfig(state_dir=str(tmp_path))
    )
    none = ("-H", f"unix://{tmp_path}/none", "node", "logs")
    assert "Cannot connect" in cli(*none).err
    write(tmp_path, "first", "last")
    cli.answers(
        {
            "GET /swarmd/nodes/self/logs": Answer(
                {"message": "swarmd does not run: x"}, 503, code=ErrorCode.NOT_RUNNING
            )
        }
    )
    for ran in (cli(*none, "-n", "1"), cli("node", "logs", "-n", "1")):
        assert ran.out == "1970-01-01T00:00:00.000Z INFO last\n"
        assert f"the log that it left in {tmp_path}" in ran.err
    assert cli(*none, "host2")[:2] == (1, "")
