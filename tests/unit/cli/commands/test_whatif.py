"""What `whatif` prints."""

import json
from pathlib import Path

import pytest

from swarmd.cli.commands.whatif import told
from swarmd.model.settings import STICKY
from swarmd.store.apply import snapshot
from swarmd.wire import backup
from swarmd.wire.packed import pack
from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli
from tests.unit.dispatcher.cluster import GIB, Cluster, spec
from tests.unit.dispatcher.scheduler.helpers.place import reserved

OFFLINE = ("whatif", "--backup", "swarm.bak", "--passphrase-file", "passphrase")
SHOP = """
services:
  db:
    image: postgres
    secrets: [password]
    deploy: {resources: {reservations: {memory: 5G}}}
secrets:
  password: {file: passphrase}
"""


@pytest.fixture
def _backup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Two nodes, each filled by a task of web.  The slow key derivation is left out."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(backup, "_key", lambda passphrase, _: passphrase.encode().ljust(32)[:32])
    cluster = Cluster(nodes=2)
    cluster.deploy(spec(2, resources=reserved(memory=5 * GIB)))
    back_up(cluster)


def back_up(cluster: Cluster) -> None:
    cluster.settle()
    view = cluster.tables.view()
    state = backup.State(
        release="1",
        index=view.index,
        as_of=view.time,
        is_current=True,
        slices=tuple(snapshot(view)),
    )
    Path("swarm.bak").write_bytes(backup.seal(pack(state), "sesame", bytes(backup.SALT_BYTES)))
    Path("passphrase").write_text("sesame")
    Path("shop.yml").write_text(SHOP)


@pytest.mark.usefixtures("_backup")
def test_an_added_node_takes_over_and_no_daemon_is_asked(cli: Cli) -> None:
    assert cli(*OFFLINE, "--down", "host-n2", "--add", "host-n2").out.splitlines() == [
        "web: 2 → 2 tasks (host-n1 1, host-n2 1 → 0, new-1 0 → 1)",
        "",
        "Tasks that would move: 1. Tasks that would stay pending: 0.",
    ]
    assert cli.canned.asked == []


@pytest.mark.usefixtures("_backup")
def test_an_added_node_lacks_the_data_of_sticky_slots(cli: Cli) -> None:
    cluster = Cluster(nodes=2)
    cluster.deploy(spec(2, labels={STICKY: "yes"}))
    back_up(cluster)
    out = cli(*OFFLINE, "--down", "host-n2", "--add", "host-n2").out
    assert "Tasks that would move: 0. Tasks that would stay pending: 1." in out


@pytest.mark.usefixtures("_backup")
def test_a_stack_can_be_deployed_and_scaled(cli: Cli) -> None:
    ran = cli(*OFFLINE, "--stack", "shop=shop.yml", "--scale", "shop_db=3", "--add", "host-n1=2")
    assert ran.out.splitlines()[:2] == [
        "shop_db: 0 → 2 tasks (new-1 0 → 1, new-2 0 → 1)",
        "  1 without a node: no suitable node (insufficient resources on 4 nodes)",
    ], ran.err


@pytest.mark.usefixtures("_backup")
@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("--add nobody", "swarm.bak: node nobody not found"),
        ("--add host-n1=0", "write NODE or NODE=COUNT"),
        ("--stack shop.yml", "write STACK=FILE"),
        ("--add host-n1 --backup shop.yml", "not a swarm backup"),
    ],
)
def test_bad_input(cli: Cli, flags: str, message: str) -> None:
    ran = cli(*OFFLINE, *flags.split())
    assert ran.code == 1
    assert message in ran.err


def test_each_service_is_a_line_with_its_nodes() -> None:
    web = {
        "Service": "web",
        "Before": {"h1": 1, "h2": 2},
        "After": {"h1": 3, "h3": 1},
        "Waiting": 0,
        "Reason": "",
    }
    db = {"Service": "db", "Before": {}, "After": {}, "Waiting": 1, "Reason": "no suitable node"}
    assert list(told([web, db])) == [
        "web: 3 → 4 tasks (h1 1 → 3, h2 2 → 0, h3 0 → 1)",
        "db: 0 → 0 tasks",
        "  1 without a node: no suitable node",
    ]
    assert list(told([])) == ["Every task would stay where it is."]


def test_warnings_come_last(cli: Cli) -> None:
    found = {"Services": [], "IsExact": True, "Warnings": ["No quorum."]}
    cli.answers({"GET /swarmd/whatif": Answer(found)})
    assert cli("whatif", "--down", "n1").out.endswith("Warning: No quorum.\n")


@pytest.mark.usefixtures("_backup")
def test_any_down_follows_the_other_changes(cli: Cli) -> None:
    assert cli(*OFFLINE, "--any-down").out.splitlines()[1].split("   ")[:3] == [
        "host-n1",
        "web (1 of 2)",
        "until a node can run it",
    ]
    out = cli(*OFFLINE, "--any-down", "--add", "host-n1").out
    changes, _, heading = out.splitlines()[:3]
    assert "would stay" in changes
    assert "after that" in heading
    assert out.count("seconds, then it runs elsewhere") == 2


def test_any_down_joins_the_pages(cli: Cli) -> None:
    pages = [{"Hosts": [{"NodeID": "a"}], "Next": "a"}, {"Hosts": [{"NodeID": "b"}], "Next": ""}]
    cli.answers({"GET /swarmd/whatif": [Answer(page) for page in pages]})
    found = json.loads(cli("whatif", "--any-down", "--json").out)
    assert found == {"Hosts": [{"NodeID": "a"}, {"NodeID": "b"}]}
    assert cli.canned.queries("GET /swarmd/whatif")[1] == {"any-down": "1", "after": "a"}
