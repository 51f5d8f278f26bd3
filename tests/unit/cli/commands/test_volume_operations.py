"""What the commands that move and restore data ask of the daemon, and what they print."""

import pytest

from swarmd.cli.main import run
from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli

QUEUE = "POST /swarmd/operations"
LIST = "GET /swarmd/operations"
MOVE = {
    "ID": "run",
    "Action": "move",
    "Title": "move of db.1",
    "Slot": "db.1",
    "Phase": "queued",
    "Text": "queued",
    "Source": "host1",
    "Node": "host2",
    "Volumes": ["data-1"],
    "Kept": [],
    "StopsTask": True,
}
PLAN = Answer({"Operation": MOVE, "Warnings": []})
HOME = {"Slot": "db.1", "NodeID": "n1", "State": "ready", "IsWanted": True}
BACKUP = {"ID": "a" * 64, "Slot": "db.1", "Time": "2026-01-01T00:00:00Z", "Mode": "dump"}
NODE = {
    "GET /nodes/host1": {"ID": "n1"},
    "GET /nodes/n1": {"ID": "n1", "Version": {"Index": 7}, "Spec": {"Availability": "active"}},
    "POST /nodes/n1/update": {},
    "GET /swarmd/routes": {},
    "GET /swarmd/whatif": {"Warnings": ["cache would move without its data in /c."]},
    "GET /swarmd/volumes": {"Volumes": []},
    "GET /tasks": [{"ID": "t", "Slot": 1, "Status": {"State": "running"}}],
    QUEUE: PLAN,
}


def listing(*homes: dict, **state: str) -> Answer:
    return Answer({"Homes": homes, "Operations": [MOVE | state]})


def test_under_older_managers_a_node_is_drained_after_its_slots_have_moved(cli: Cli) -> None:
    cli.answers({**NODE, LIST: [listing(HOME), listing(Phase="done", Text="done")]})
    ran = cli("node", "drain", "--move-data", "host1")
    assert (ran.code, ran.err) == (0, "WARNING: cache would move without its data in /c.\n")
    assert "db.1 is on host2 now.\n" in ran.out
    assert cli.canned.bodies("POST /nodes/n1/update") == [{"Availability": "drain"}]


def test_a_drain_fails_if_the_hand_over_does_not_end(cli: Cli, monkeypatch) -> None:
    monkeypatch.setattr("swarmd.cli.commands.volume.drain._HAND_OVER_TIMEOUT_S", 0)
    floating = {
        "GET /nodes/host1": {"ID": "n1", "Description": {"Hostname": "host1"}},
        "GET /swarmd/routes": {"Floating": {"Leaving": ["host1"]}},
    }
    cli.answers({**NODE, **floating, LIST: [listing()]})
    ran = cli("node", "drain", "host1")
    assert (ran.code, ran.out) == (1, "")
    assert "may still hold the floating address" in ran.err


def test_a_failed_move_drains_nothing(cli: Cli) -> None:
    failed = listing(HOME, Phase="failed", Text="failed: host2 went down\x1b[2J")
    cli.answers({**NODE, LIST: [failed]})
    ran = cli("node", "drain", "--move-data", "host1")
    assert ran.code == 1
    assert ran.err.endswith("the move of db.1 failed: host2 went down\\x1b[2J\n")
    assert cli.canned.bodies("POST /nodes/n1/update") == []


def test_a_dry_run_only_asks(cli: Cli) -> None:
    cli.answers({**NODE, LIST: [listing(HOME)]})
    assert cli("node", "drain", "--move-data", "--dry-run", "host1").out.splitlines() == [
        "Would run the move of db.1 (data-1) from host1 to host2. Its task would stop for a while.",
        "Node host1 would be drained.",
    ]
    assert [one.query for one in cli.canned.asked if one.line.startswith("POST")] == [
        {"dry-run": "1"}
    ]


def test_a_lost_slot_without_a_backup_is_named_and_the_others_are_restored(cli: Cli) -> None:
    lost = HOME | {"State": "down"}
    homes = (lost, lost | {"Slot": "queue.1"}, lost | {"Slot": "db.9", "IsWanted": False})
    backups = [Answer([BACKUP]), Answer([])]
    cli.answers({LIST: [listing(*homes)], "GET /swarmd/backups": backups, QUEUE: [PLAN]})
    ran = cli("volume", "restore", "--lost", "--detach")
    assert ran.code == 1
    warning, error, step = ran.err.splitlines()
    assert warning.startswith("WARNING: db.9 is left out")
    assert error.startswith("queue.1 keeps waiting for its node: queue.1 has no backup")
    assert error.endswith(". Start the host that has its data")
    assert step == "  To see what is left to do: swarmd status"
    assert {(one["Slot"], one["IfLost"]) for one in cli.canned.bodies(QUEUE)} == {("db.1", True)}


def test_a_service_with_backups_of_two_slots_needs_a_slot(cli: Cli) -> None:
    cli.answers({"GET /swarmd/backups": [BACKUP, BACKUP | {"Slot": "db.2"}]})
    assert cli("volume", "restore", "db").err == "db has backups of db.1, db.2: name one of them\n"


@pytest.mark.parametrize(
    "words", ["create --size 20G", "create /dev/sdb", "grow --size 1536M", "show", "rm"]
)
def test_a_refused_pool_command_is_repeated_with_sudo(cli, capsys, monkeypatch, words) -> None:
    advice = f"run `sudo swarmd volume pool {words}`"
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    assert advice in cli("volume", "pool", *words.split()).err
    assert run(["-H", "tcp://127.0.0.1:1", "volume", "pool", *words.split()]) == 1
    assert f"log in there, and {advice}" in capsys.readouterr().err
