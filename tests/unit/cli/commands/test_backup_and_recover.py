"""`swarmd backup`, `restore` and `recover`: what they ask, write and say."""

import os
from io import StringIO
from pathlib import Path

import pytest

from swarmd.cli.main import run
from swarmd.model.ids import Version
from swarmd.wire.backup import SALT_BYTES, State, seal, unseal
from swarmd.wire.errors import NO_LEADER_WARNING, NOT_LOST_ADVICE
from swarmd.wire.packed import pack, unpack
from tests.unit.cli.canned import Answer, serving
from tests.unit.cli.conftest import Cli

STATE = State(release="1", index=Version(7), as_of=10**18, is_current=True, slices=(b"hush",))
OTHER = {"NodeID": "n2", "Addr": "10.0.0.2:2377"}
INFO = {
    "NodeID": "n1",
    "NodeAddr": "10.0.0.1",
    "RemoteManagers": [{"NodeID": "n1", "Addr": "10.0.0.1:2377"}, OTHER],
}


@pytest.fixture
def passphrase(tmp_path: Path) -> str:
    """A file as an editor saves it."""
    file = tmp_path / "passphrase"
    file.write_text("correct horse\n")
    return str(file)


@pytest.mark.slow
def test_a_backup_is_sealed_for_its_owner(cli: Cli, tmp_path: Path, passphrase: str) -> None:
    cli.answers({"POST /swarmd/backup": Answer(pack(STATE))})
    file = tmp_path / "swarm.backup"
    file.write_text("an earlier one")
    ran = cli("backup", "-o", str(file), "--passphrase-file", passphrase)
    assert ran == (0, f"{file}: the swarm as of 2001-09-09T01:46:40Z\n", "")
    assert file.stat().st_mode & 0o777 == 0o600
    assert unpack(unseal(file.read_bytes(), "correct horse"), State) == STATE
    assert sorted(tmp_path.glob(".swarm*")) == [], "nothing half written"


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_passphrase_is_the_same_however_an_editor_saved_it(
    cli: Cli, tmp_path: Path, encoding: str
) -> None:
    """In the night it is typed, or read from a file that somebody else made."""
    cli.answers({"POST /swarmd/backup": Answer(pack(STATE)), "POST /swarmd/restore": "n1"})
    saved = tmp_path / "passphrase"
    file = tmp_path / "swarm.backup"
    saved.write_bytes("Pferd für alle\r\n".encode(encoding))
    assert cli("backup", "-o", str(file), "--passphrase-file", str(saved)).code == 0
    assert unseal(file.read_bytes(), "Pferd für alle")
    assert cli("restore", str(file), "--passphrase-file", str(saved)).code == 0
    assert cli.canned.bodies("POST /swarmd/restore") == [pack(STATE)]
    saved.write_bytes("Pferd für alle\n".encode("latin-1"))
    assert (
        "save the file as UTF-8" in cli("restore", str(file), "--passphrase-file", str(saved)).err
    )


@pytest.mark.slow
def test_a_backup_of_version_0_2_whose_passphrase_began_with_a_mark_still_opens(
    cli: Cli, tmp_path: Path, passphrase: str
) -> None:
    cli.answers({"POST /swarmd/restore": "n1"})
    file = tmp_path / "swarm.backup"
    file.write_bytes(seal(pack(STATE), "\ufeffcorrect horse", bytes(SALT_BYTES)))
    assert cli("restore", str(file), "--passphrase-file", passphrase).code == 0


@pytest.mark.slow
def test_a_backup_may_go_through_a_pipe_and_replaces_no_device(
    cli: Cli, tmp_path: Path, passphrase: str
) -> None:
    """For `-o /dev/null`, as root, a renamed file would take the place of the device."""
    cli.answers({"POST /swarmd/backup": Answer(pack(STATE))})
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    ran = cli("backup", "-o", str(pipe), "--passphrase-file", passphrase)
    assert unpack(unseal(os.read(reader, 1 << 16), "correct horse"), State) == STATE
    os.close(reader)
    assert (ran.code, ran.out) == (0, "")
    assert ran.err.startswith(f"{pipe}: the swarm as of")
    assert pipe.is_fifo()


@pytest.mark.slow
def test_a_link_to_a_backup_goes_on_leading_to_it(
    cli: Cli, tmp_path: Path, passphrase: str
) -> None:
    cli.answers({"POST /swarmd/backup": Answer(pack(STATE))})
    (tmp_path / "newest").symlink_to(tmp_path / "monday")
    assert cli("backup", "-o", str(tmp_path / "newest"), "--passphrase-file", passphrase).code == 0
    assert (tmp_path / "newest").is_symlink()
    assert unseal((tmp_path / "monday").read_bytes(), "correct horse")


@pytest.mark.slow
def test_a_manager_without_a_leader_says_so(cli: Cli, tmp_path: Path, passphrase: str) -> None:
    state = State(release="1", index=Version(7), as_of=1, is_current=False, slices=())
    cli.answers({"POST /swarmd/backup": Answer(pack(state))})
    ran = cli("backup", "-o", str(tmp_path / "b"), "--passphrase-file", passphrase)
    assert ran.code == 0
    assert "knows no leader" in ran.err


def test_a_refused_backup_leaves_the_earlier_one(cli: Cli, tmp_path: Path, passphrase: str) -> None:
    cli.answers({"POST /swarmd/backup": Answer({"message": "no"}, 503)})
    file = tmp_path / "swarm.backup"
    file.write_text("an earlier one")
    assert cli("backup", "-o", str(file), "--passphrase-file", passphrase).code == 1
    assert file.read_text() == "an earlier one"


def test_a_backup_does_not_replace_its_passphrase(
    cli: Cli, tmp_path: Path, passphrase: str
) -> None:
    cli.answers({"POST /swarmd/backup": Answer(pack(STATE))})
    (link := tmp_path / "link").symlink_to(passphrase)
    ran = cli("backup", "-o", str(link), "--passphrase-file", passphrase)
    assert ran.code == 1
    assert "would replace its passphrase" in ran.err
    assert link.read_text().startswith("correct horse")


def test_there_is_no_default_passphrase(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", StringIO())
    assert "--passphrase-file" in cli("backup", "-o", str(tmp_path / "b")).err
    (tmp_path / "empty").write_text("\n")
    ran = cli("backup", "-o", str(tmp_path / "b"), "--passphrase-file", str(tmp_path / "empty"))
    assert (ran.code, ran.err) == (1, "the passphrase is empty\n")
    assert "-o FILE" in cli("backup").err
    assert cli.canned.asked == []


def test_a_file_that_is_no_backup_is_refused_before_anything_is_asked(
    cli: Cli, tmp_path: Path
) -> None:
    file = tmp_path / "b"
    file.write_text("services: {}")
    assert cli("restore", str(file)).err == f"{file}: this file is not a swarm backup\n"
    assert cli("restore", str(tmp_path / "none")).err.endswith("no such file or directory\n")
    assert cli.canned.asked == []


def test_recovering_says_what_it_will_do_and_does_nothing_unasked(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", StringIO())
    cli.answers({"GET /info": {"Swarm": INFO}, "POST /swarm/init": "n1"})
    ran = cli("recover")
    assert ran.code == 1
    assert "  10.0.0.2:2377  (node n2)\n" in ran.out
    assert "(node n1)" not in ran.out
    assert "--yes" in ran.err
    assert cli.canned.bodies("POST /swarm/init") == []
    assert cli("recover", "--yes").code == 0
    assert cli.canned.bodies("POST /swarm/init") == [{"ForceNewCluster": True, "Spec": {}}]


def test_a_worker_is_not_promised_that_the_swarm_goes_on_with_it(cli: Cli) -> None:
    cli.answers({"GET /info": {"Swarm": {"NodeID": "n3", "RemoteManagers": [OTHER]}}})
    ran = cli("recover", "--yes")
    assert (ran.code, ran.out) == (1, "")
    assert "this node is a worker" in ran.err
    assert "Run this on a remaining manager" in ran.err


def test_a_locked_manager_is_not_taken_for_a_host_without_a_swarm(cli: Cli) -> None:
    """It does not tell its node's id; what it knows is not lost."""
    cli.answers({"GET /info": {"Swarm": {"NodeID": "", "LocalNodeState": "locked"}}})
    ran = cli("recover", "--yes")
    assert (ran.code, ran.out) == (1, "")
    assert "swarmd swarm unlock" in ran.err


def test_a_node_without_a_swarm_needs_a_backup(cli: Cli) -> None:
    cli.answers({"GET /info": {"Swarm": {"NodeID": ""}}})
    assert "swarmd restore FILE" in cli("recover").err


@pytest.mark.slow
def test_a_mistyped_passphrase_does_not_spoil_a_backup_on_standard_output(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    typed = iter(("correct horse", "correct house", "correct horse", "correct horse"))
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.termui.hidden_prompt_func", lambda _: next(typed))
    with serving(tmp_path, {}) as canned:
        canned.answers["POST /swarmd/backup"] = [Answer(pack(STATE))]
        assert run(["-H", canned.host, "backup", "-o", "-"]) == 0
    assert unseal(capsysbinary.readouterr().out, "correct horse") == pack(STATE)


def test_a_backup_names_its_missing_directory(cli: Cli, tmp_path: Path, passphrase: str) -> None:
    cli.answers({"POST /swarmd/backup": Answer(pack(STATE))})
    file = tmp_path / "missing" / "swarm.backup"
    ran = cli("backup", "-o", str(file), "--passphrase-file", passphrase)
    assert ran == (1, "", f"cannot write {file}: create the directory {file.parent}\n")


def test_a_backup_and_its_directory_are_synced(
    cli: Cli, tmp_path: Path, passphrase: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    cli.answers({"POST /swarmd/backup": Answer(pack(STATE))})
    file = tmp_path / "swarm.backup"
    synced = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_ino))
    assert cli("backup", "-o", str(file), "--passphrase-file", passphrase).code == 0
    assert synced == [file.stat().st_ino, tmp_path.stat().st_ino]


def test_a_healthy_swarm_gets_no_recovery_plan_unless_it_has_one_manager(cli: Cli) -> None:
    manager = {"ManagerStatus": {"Reachability": "reachable"}}
    cli.answers({"GET /info": {"Swarm": INFO}, "GET /nodes": Answer([manager, manager])})
    refusal = (
        f"{NOT_LOST_ADVICE.cause}\n  To continue with fewer managers: swarmd node demote NODE\n"
    )
    assert cli("recover", "--yes") == (1, "", refusal)
    cli.answers({"GET /nodes": Answer([manager, {}]), "POST /swarm/init": "n1"})
    assert cli("recover", "--yes").code == 0


def test_a_recovery_does_not_wait_for_a_leader_that_is_known_to_be_gone(cli: Cli) -> None:
    info = {**INFO, "Warnings": [NO_LEADER_WARNING]}
    cli.answers({"GET /info": {"Swarm": info}, "POST /swarm/init": "n1"})
    assert cli("recover", "--yes").code == 0
    assert not cli.canned.queries("GET /nodes")


@pytest.mark.slow
def test_a_restore_rotates_the_ca_on_request_and_reports_a_failure(
    cli: Cli, tmp_path: Path, passphrase: str
) -> None:
    swarm = {"Version": {"Index": 9}, "Spec": {"CAConfig": {"ForceRotate": 2}}}
    refusal = Answer({"message": "no signer"}, 503)
    cli.answers({"POST /swarmd/restore": "n1", "GET /swarm": swarm, "POST /swarm/update": refusal})
    file = tmp_path / "swarm.backup"
    file.write_bytes(seal(pack(STATE), "correct horse", bytes(SALT_BYTES)))
    ran = cli("restore", str(file), "--passphrase-file", passphrase, "--new-ca")
    (spec,) = cli.canned.bodies("POST /swarm/update")
    assert spec["CAConfig"]["ForceRotate"] == 3
    assert ran.code == 1
    assert ran.err.startswith("the swarm is restored, but")
    assert ran.err.endswith("no signer. Run 'swarmd swarm ca --rotate'\n")


@pytest.mark.parametrize(("typed", "recoveries"), [("y", 1), ("n", 0), ("", 0)])
def test_a_recovery_on_a_terminal_needs_a_yes(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, typed: str, recoveries: int
) -> None:
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: typed)
    cli.answers({"GET /info": {"Swarm": INFO}, "POST /swarm/init": "n1"})
    ran = cli("recover")
    assert "(node n2)" in ran.out
    assert (ran.code == 0) == bool(recoveries)
    assert len(cli.canned.bodies("POST /swarm/init")) == recoveries


@pytest.mark.slow
def test_a_restore_asks_for_the_passphrase_and_a_wrong_one_changes_nothing(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    typed = iter(("house", "horse"))
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.termui.hidden_prompt_func", lambda _: next(typed))
    cli.answers({"POST /swarmd/restore": "n1"})
    file = tmp_path / "swarm.backup"
    file.write_bytes(seal(pack(STATE), "horse", bytes(SALT_BYTES)))
    ran = cli("restore", str(file))
    assert (ran.code, cli.canned.asked) == (1, [])
    assert "passphrase" in ran.err
    assert cli("restore", str(file)).code == 0
    assert cli.canned.bodies("POST /swarmd/restore") == [pack(STATE)]


@pytest.mark.slow
def test_a_short_passphrase_opens_an_old_backup_but_makes_no_new_one(
    cli: Cli, tmp_path: Path
) -> None:
    cli.answers({"POST /swarmd/restore": "n1"})
    short = tmp_path / "short"
    file = tmp_path / "swarm.backup"
    short.write_text("x")
    file.write_bytes(seal(pack(STATE), "x", bytes(16)))
    ran = cli("backup", "-o", str(file), "--passphrase-file", str(short))
    assert ran.code == 1
    assert "fewer than 12 characters" in ran.err
    assert cli("restore", str(file), "--passphrase-file", str(short)).code == 0
