"""The procedures of docs/reference/operations.md, typed as they stand there."""

import shutil
import threading
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.real.cluster.helpers.way_back import SECRET, furnish, known
from tests.real.runbook import ROOT, Runbook, headings
from tests.real.swarm import SLEEP, RealSwarm

pytestmark = pytest.mark.real

#: Each section of the page → the test that does what it says; empty for one that others use.
TESTED: Mapping[str, str] = {
    "A node's log": "test_swarmd_command.py::test_a_nodes_log_outlasts_its_daemon_and_a_report_has_no_secret",
    "Report a bug": "test_swarmd_command.py::test_a_nodes_log_outlasts_its_daemon_and_a_report_has_no_secret",
    "Back up": "test_operations.py::test_everything_is_lost_and_the_swarm_comes_back_elsewhere",
    "Restore": "test_operations.py::test_everything_is_lost_and_the_swarm_comes_back_elsewhere",
    "Most managers are lost": "test_way_back.py::test_two_of_three_managers_are_lost_and_the_third_goes_on",
    "Managers that come back": "test_way_back.py::test_two_of_three_managers_are_lost_and_the_third_goes_on",
    "Make other nodes managers": "test_way_back.py::test_two_of_three_managers_are_lost_and_the_third_goes_on",
    "Locked managers": "test_locks.py::test_a_locked_manager_waits_for_the_newest_key_that_it_knew",
    "Another root certificate": "test_rotation.py::test_a_leader_dies_in_a_rotation_and_a_node_is_away_and_all_come_back_in",
    "All certificates have expired": "test_rotation.py::test_all_certificates_have_ended_and_the_nodes_come_back_by_themselves",
    "A host was off for long": "test_managers.py::test_a_readmitted_node_returns_once_as_itself",
    "A host is lost": "test_operations.py::test_a_lost_manager_is_replaced",
    "Two nodes with one name": "test_namesakes.py::test_nothing_is_taken_from_a_node_by_a_shared_name",
    "Let another manager lead": "test_operations.py::test_the_lead_changes_hands_and_no_write_is_refused",
    "Lost managers are replaced": "test_succession.py::test_a_worker_on_standby_takes_the_place_of_a_lost_manager",
    "Restart an engine or a host": "test_package.py::test_systemd_has_the_tasks_stopped_in_order_before_the_engine_and_before_the_host",
    "Update the host's packages": "test_debian13.py::test_no_order_is_lost_in_an_upgrade_updates_reboots_and_a_retirement",
    "Upgrade": "test_upgrade.py::test_no_request_is_lost_in_an_upgrade_with_a_step_back",
    "A clock is wrong": "test_timekeeper.py::test_a_reset_corrects_all_that_was_stored_while_the_time_was_ahead",
    "A host gets another address": "test_addresses.py::test_nodes_that_get_another_address_are_found_there_in_every_role",
    "A node's files are damaged": "test_state_files.py::test_a_damaged_node_joins_again_with_its_data",
    "A disk was rolled back": "test_operations.py::test_a_manager_whose_disk_was_set_back_gets_again_what_it_has_lost",
    "A disk is full": "test_full_disk.py::test_a_full_disk_refuses_writes_and_loses_none_and_the_node_recovers_by_itself",
    "Take swarmd off a host": "test_operations.py::test_a_host_is_rid_of_swarmd",
}


@pytest.fixture
def swarm(hosts: RealSwarm) -> RealSwarm:
    """Hosts without a swarm."""
    hosts.reset()
    return hosts


@pytest.fixture
def runbook(swarm: RealSwarm, tmp_path: Path) -> Runbook:
    """The page, with a passphrase in its place."""
    (tmp_path / "passphrase").write_text("correct horse\n")
    return Runbook(swarm, tmp_path)


def test_each_procedure_of_the_page_is_tested() -> None:
    assert sorted(headings()) == sorted(TESTED)
    for place in TESTED.values():
        file, _, name = place.partition("::")
        paths = (ROOT / "tests").rglob(file)
        assert any(f"def {name}(" in path.read_text() for path in paths), place


def test_everything_is_lost_and_the_swarm_comes_back_elsewhere(
    swarm: RealSwarm, runbook: Runbook, tmp_path: Path
) -> None:
    """A manager and a worker; the backup alone is left, and then a host that nobody has seen."""
    swarm.start()
    swarm.docker(1, "swarm", "init", "--advertise-addr", swarm.ip(1))
    swarm.join(2, swarm.token("worker"))
    furnish(swarm, tmp_path)
    swarm.settled("sleeper", 6)
    before = known(swarm, 1)
    said = runbook.run(
        1, "swarmd backup -o /root/swarm.backup --passphrase-file /root/passphrase", {}
    )
    assert "the swarm as of" in said
    assert SECRET.encode() not in (tmp_path / "swarm.backup").read_bytes()
    swarm.lab.poweroff(swarm.host(1), swarm.host(2))

    shown = runbook.follow("Restore")
    assert "The swarm is back as of" in shown
    assert "Leader" in shown
    for ours, theirs in zip(before[:-1], known(swarm, 3)[:-1], strict=True):
        assert ours == theirs
    assert set(before[-1]) < set(known(swarm, 3)[-1]), "the nodes, and this host"

    # The secret can be opened: the keys that seal it are in the backup.
    create = ("service", "create", "--detach", "--name", "reader", "--secret", "hush")
    swarm.docker(3, *create, "--constraint", f"node.hostname=={swarm.host(3)}", *SLEEP)
    reader = swarm.awaited("it runs", lambda: next(iter(swarm.running("reader", by=3)), None))
    assert swarm.docker(3, "exec", reader.container_id, "cat", "/run/secrets/hush") == SECRET

    # The worker comes back, and knows one manager, at an address where nobody is.
    swarm.lab.poweron(swarm.host(2))
    swarm.start(2)
    swarm.eventually("it is found", lambda: swarm.node_states(3)[swarm.host(2)] == "Ready")


def test_a_manager_that_lost_its_disk_takes_its_containers_back(
    swarm: RealSwarm, runbook: Runbook, tmp_path: Path
) -> None:
    """They run on, also those of the worker, which knows the manager at this address only."""
    swarm.start()
    swarm.docker(1, "swarm", "init", "--advertise-addr", swarm.ip(1))
    swarm.join(3, swarm.token("worker"))
    furnish(swarm, tmp_path)
    before = swarm.settled("sleeper", 6)
    started = swarm.containers("sleeper")
    runbook.run(1, "swarmd backup -o /root/swarm.backup --passphrase-file /root/passphrase", {})
    old_root = swarm.docker(1, "swarm", "ca")
    swarm.daemons[1].end()
    runbook.run(1, "rm -rf /var/lib/swarmd", {})
    swarm.start(1)
    runbook.run(
        1,
        "swarmd restore /root/swarm.backup --passphrase-file /root/passphrase "
        "--advertise-addr 192.0.2.11 --new-ca",
        {},
    )
    swarm.eventually("both are there", lambda: set(swarm.node_states(1).values()) == {"Ready"})
    swarm.eventually(
        "the rotation ends", lambda: "Root Rotation In Progress: false" in swarm.docker(1, "info")
    )
    assert old_root not in swarm.docker(1, "swarm", "ca")
    swarm.docker(1, "service", "create", "--detach", "--name", "new", "--mode", "global", *SLEEP)
    swarm.settled("new", 2)
    assert swarm.settled("sleeper", 6) == before
    assert swarm.containers("sleeper") == started


def test_a_host_is_rid_of_swarmd(swarm: RealSwarm, runbook: Runbook, tmp_path: Path) -> None:
    swarm.form(managers=1)
    furnish(swarm, tmp_path)
    swarm.settled("sleeper", 6)
    swarm.engine_docker(2, "run", "-d", "--name", "own", *SLEEP)
    runbook.follow("Take swarmd off a host")
    assert swarm.engine_docker(2, "ps", "-a", "--format", "{{.Names}}").split() == ["own"]
    networks = swarm.engine_docker(2, "network", "ls", "--format", "{{.Name}}").split()
    assert networks == ["bridge", "host", "none"]
    assert "swarmd" not in swarm.lab.run(swarm.host(2), ["nft", "list", "tables"])
    assert not (swarm.lab.host_folder(swarm.host(2)) / "swarmd").exists()


@pytest.fixture(scope="module")
def managers(hosts: RealSwarm) -> RealSwarm:
    """Three, for the remaining tests.  Each but the last leaves all of them voting."""
    hosts.reset()
    hosts.form(managers=3)
    hosts.eventually("all vote", lambda: _managers(hosts) == 3)
    return hosts


def test_a_lost_manager_is_replaced(managers: RealSwarm, tmp_path: Path) -> None:
    swarm = managers
    runbook = Runbook(swarm, tmp_path)
    swarm.lab.poweroff(swarm.host(3))
    swarm.awaited("it is down", lambda: swarm.node_states(1)[swarm.host(3)] == "Down" or None)
    swarm.lab.poweron(swarm.host(3))
    runbook.run(3, "rm -rf /var/lib/swarmd", {})
    swarm.start(3)
    runbook.follow("A host is lost", {"TOKEN": swarm.token("manager")})
    swarm.eventually("it is back", lambda: set(swarm.node_states(1).values()) == {"Ready"})
    swarm.eventually("all vote", lambda: _managers(swarm) == 3)
    assert len(swarm.node_states(3)) == 3


def test_a_manager_whose_disk_was_set_back_gets_again_what_it_has_lost(
    managers: RealSwarm, tmp_path: Path
) -> None:
    """Its state directory was copied a while ago, and the leader has its word for more than that."""
    swarm = managers
    state = swarm.lab.host_folder(swarm.host(3)) / "swarmd"
    create = ("service", "create", "--detach", "--replicas", "0", "--name")
    for copying in (True, False):
        swarm.daemons[3].end()
        if copying:
            shutil.copytree(state, tmp_path / "copy")
        else:
            shutil.rmtree(state)
            shutil.copytree(tmp_path / "copy", state)
        swarm.start(3)
        swarm.eventually("it is back", lambda: _managers(swarm) == 3)
        for number in range(3):
            swarm.docker(1, *create, f"{'early' if copying else 'late'}{number}", "busybox")
    swarm.daemons[2].end()  # from now on nothing is decided without the one that was set back
    swarm.docker(1, *create, "last", "busybox")
    ids = swarm.docker(3, "service", "ls", "-q").split()
    assert len(ids) == 7
    swarm.docker(1, "service", "rm", *ids)
    swarm.start(2)
    swarm.eventually("it has caught up", lambda: not swarm.get(2, "/services"))
    swarm.eventually("all vote", lambda: _managers(swarm) == 3)


def test_the_lead_changes_hands_and_no_write_is_refused(
    managers: RealSwarm, tmp_path: Path
) -> None:
    """By command; then as the leader's daemon stops; then as the leader is demoted."""
    swarm = managers
    runbook = Runbook(swarm, tmp_path)
    has_ended = threading.Event()

    def write() -> list[str]:
        names = []
        while not has_ended.is_set():
            names.append(f"s{len(names)}")
            create = ("service", "create", "--detach", "--replicas", "0", "--name", names[-1])
            swarm.docker(3, *create, "busybox")
        return names

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            assert runbook.follow("Let another manager lead") == f"{swarm.host(2)} leads.\n"
            assert swarm.leader(1) == 2
            swarm.daemons[2].end()
            assert swarm.leader(3) != 2
            swarm.start(2)
            swarm.eventually("it is back", lambda: _managers(swarm) == 3)
            runbook.run(3, "swarmd swarm transfer-leadership host1", {})
            swarm.docker(3, "node", "demote", swarm.host(1))
            swarm.eventually("another leads", lambda: swarm.leader(3) != 1)
        finally:
            has_ended.set()
        written = writing.result()
    assert sorted(swarm.docker(3, "service", "ls", "--format", "{{.Name}}").split()) == sorted(
        written
    )


def _managers(swarm: RealSwarm) -> int:
    """Those that can be reached, as the third host shows it."""
    shown = swarm.docker(3, "node", "ls", "--format", "{{.ManagerStatus}}").split()
    return sum(word in ("Leader", "Reachable") for word in shown)
