"""A database of `service create` waits for its host.  One that 0.6.0 has moved keeps its question."""

import contextlib
import json

import pytest
from msgspec.structs import replace

from swarmd.model.ids import RequestID
from swarmd.model.settings import home_label
from swarmd.model.storage.slot_volumes import LeftCopy
from swarmd.store.entry import FEATURE_LEVEL, PutCluster, PutSlotVolumes
from swarmd.store.sequencer import Write
from tests.advice import find_commands
from tests.unit.advice.conftest import DATA, ROW

pytestmark = pytest.mark.slow

FREE = "--label swarmd.sticky=no"
ON_H3 = "--constraint node.hostname==h3"


def run(site, command):
    return site.user.ok(site.swarm.first, f"swarmd {command}")


def find_hosts(site, name):
    return [
        machine.name
        for machine in site.world.machines
        for container in machine.engine.containers.values()
        if container.status == "running" and container.name.startswith(f"{name}.")
    ]


def list_problems(site):
    return json.loads(site.user.run(site.swarm.first, "swarmd status --json").out)


# ---- a service that is bound to its data


@pytest.fixture
def _bound(site):
    site.form(1, flags="--constraint node.hostname==h2")
    run(site, "service update -d --constraint-rm node.hostname==h2 db")
    site.user.wait(10)


@pytest.mark.usefixtures("_bound")
@pytest.mark.parametrize("is_vacated", [False, True])
def test_it_waits_for_a_restart_of_its_engine(site, is_vacated):
    host = site.swarm.second
    if is_vacated:
        site.swarm.loop.run_until_complete(host.daemon.vacate(is_engine_only=True))
    site.swarm.loop.call_soon(lambda: host.engine.stop(containers_die=True))
    site.user.wait(120)
    assert "the node with the data of replica 1: h2" in run(site, "service ps --no-trunc db")
    site.swarm.loop.call_soon(host.engine.start)
    site.user.wait(10)
    site.check(site.swarm.first, 1)
    assert list_problems(site) == []


@pytest.mark.usefixtures("_bound")
def test_it_waits_for_a_reboot(site):
    host = site.swarm.second
    site.swarm.loop.run_until_complete(host.daemon.vacate(is_engine_only=False))
    site.swarm.loop.run_until_complete(host.daemon.prepare_stop())
    site.stop(host, power=True)
    site.user.wait(240)
    site.start(host)
    site.check(site.swarm.first, 1)


@pytest.mark.usefixtures("_bound")
def test_a_service_finds_the_volume_that_a_sticky_one_has_left(site):
    run(site, "service update --sticky db")
    site.user.wait(10)
    run(site, "service rm db")
    run(site, "service create --name plain --mount src=data,dst=/d busybox")
    site.check(site.swarm.first, 1)


# ---- the state that 0.6.0 has left


def write(site, change):
    request = Write(request_id=RequestID(""), principal="test", decide=lambda *_: [change])
    site.swarm.loop.run_until_complete(site.swarm.first.manager.store.write(request))


def restart_leader(site):
    site.stop(site.swarm.first)
    site.start(site.swarm.first)
    site.user.wait(20)


@contextlib.contextmanager
def before_the_upgrade(site):
    """The swarm has the feature level of 0.6.0 meanwhile.  Its upgrade then restarts no task."""
    leader = site.swarm.first
    with pytest.MonkeyPatch.context() as patch:
        for module in ("dispatcher.control.roles", "manager.raft_membership"):
            patch.setattr(f"swarmd.{module}.raise_level", lambda _: None)
        cluster = leader.daemon.view().cluster
        write(site, PutCluster(record=replace(cluster, feature_level=11)))
        for machine in site.world.machines[1:]:
            site.join(machine, leader, "worker")
        yield
    starts = dict(site.swarm.third.engine.starts)
    restart_leader(site)
    assert leader.daemon.view().cluster.feature_level == FEATURE_LEVEL
    assert site.swarm.third.engine.starts == starts


def create(site, name, flags):
    run(site, f"service create -d --name {name} --mount src=data,dst=/d {flags} busybox")
    site.user.wait(5)


def update(site, flags):
    run(site, f"service update -d {flags} db")
    site.user.wait(10)


def leave_data(site, slot=1):
    """The one replica of `db` writes a row on h2, and goes on without it on h3."""
    workers = "--constraint node.role==worker"
    create(site, "db", f"{FREE} {workers} --replicas {slot} --replicas-max-per-node 1")
    if slot > 1:  # a scale-down removes the replica that does not run
        tasks = site.swarm.first.daemon.view().tasks()
        (node_id,) = (task.node_id for task in tasks if task.slot == 1)
        run(site, f"node update --availability drain {node_id}")
        site.user.wait(10)
        update(site, "--replicas 1")
        run(site, f"node update --availability active {node_id}")
    update(site, "--constraint-add node.hostname==h2")
    site.swarm.second.engine.directories[DATA] += (ROW,)
    update(site, "--constraint-rm node.hostname==h2 --constraint-add node.hostname==h3")
    update(site, "--label-rm swarmd.sticky")
    update(site, "--constraint-rm node.hostname==h3 --replicas-max-per-node 0")
    record = site.swarm.first.daemon.view().slot_volumes()[home_label("db", slot)]
    assert record.hostname == "h3"
    copy = LeftCopy(
        node_id=site.swarm.second.node_id, hostname="h2", names=("data",), left_at=record.since
    )
    write(site, PutSlotVolumes(record=replace(record, left=(copy,))))


def read_question(site, slot=1):
    """The commands that `status` offers."""
    (problem,) = (problem for problem in list_problems(site) if problem["Kind"] == "lost-data")
    assert problem["Title"] == f"db.{slot} runs without the data that it left on h2"
    return find_commands(problem["Cause"])


def follow(site, command):
    printed = site.user.ok(site.swarm.first, command)
    site.user.wait(20)
    return printed


@pytest.fixture
def _upgraded(site):
    with before_the_upgrade(site):
        leave_data(site)


#: The replica's slot, and the flags of a service on h3 that mounts the same volume.
CASES = {
    "alone": (1, None),
    "in slot 2": (2, None),
    "beside an older writer": (1, ""),
    "beside an older writer with further data": (1, "--mount src=more,dst=/more"),
}
each_case = pytest.mark.parametrize(("slot", "flags"), CASES.values(), ids=CASES)


def upgrade(site, slot, flags):
    with before_the_upgrade(site):
        if flags is not None:
            create(site, "app", f"{ON_H3} {flags}")
            run(site, "service update -d --constraint-rm node.hostname==h3 app")
        leave_data(site, slot)


@each_case
def test_it_returns_to_its_row_and_takes_no_other_writer_along(site, slot, flags):
    upgrade(site, slot, flags)
    go_back, _ = read_question(site, slot)
    printed = follow(site, go_back)
    assert printed.startswith(f"db.{slot} goes on with its data on h2.\nWhat it wrote on h3")
    assert find_hosts(site, "db") == ["h2"]
    assert ROW in site.swarm.second.engine.directories[DATA]
    assert find_hosts(site, "app") == ([] if flags is None else ["h3"])
    assert list_problems(site) == []


@each_case
def test_a_user_accepts_the_empty_volume(site, slot, flags):
    upgrade(site, slot, flags)
    _, accept = read_question(site, slot)
    follow(site, accept)
    update(site, "--force")
    assert find_hosts(site, "db") == ["h3"]
    assert list_problems(site) == []
    assert ROW in site.swarm.second.engine.directories[DATA]
    assert "nothing was changed" in follow(site, accept)

    run(site, "node update --availability drain h3")
    site.user.wait(40)
    assert find_hosts(site, "db") == ["h2"]
    assert find_hosts(site, "app") == ([] if flags is None else ["h2"])


@pytest.mark.usefixtures("_upgraded")
def test_a_service_that_joins_its_home_returns_with_it(site):
    create(site, "app", "")
    assert find_hosts(site, "app") == ["h3"]
    follow(site, read_question(site)[0])
    assert find_hosts(site, "db") == find_hosts(site, "app") == ["h2"]


@pytest.mark.usefixtures("_upgraded")
def test_no_move_replaces_the_data_that_it_has_left(site):
    assert "has the data that db.1 has left" in site.user.refused(
        site.swarm.first, "swarmd volume move db h2"
    )
    run(site, "node update --availability drain h3")
    site.user.wait(40)
    assert find_hosts(site, "db") == []
    follow(site, read_question(site)[0])
    assert find_hosts(site, "db") == ["h2"]
    assert ROW in site.swarm.second.engine.directories[DATA]


@pytest.mark.usefixtures("_upgraded")
def test_it_returns_only_to_a_host_that_takes_it(site):
    go_back, _ = read_question(site)
    site.lose(site.swarm.second)
    assert "Start h2 again" in site.user.refused(site.swarm.first, go_back)
    site.start(site.swarm.second)
    site.user.wait(20)
    run(site, "node update --availability drain h2")
    activate, *_ = read_question(site)
    assert find_commands(site.user.refused(site.swarm.first, go_back)) == [activate]
    follow(site, activate)
    follow(site, go_back)
    assert find_hosts(site, "db") == ["h2"]


@pytest.mark.usefixtures("_upgraded")
def test_the_question_outlasts_the_service_and_the_leader(site):
    run(site, "service rm db")
    assert list_problems(site) == []
    restart_leader(site)
    create(site, "db", "")
    follow(site, read_question(site)[0])
    assert find_hosts(site, "db") == ["h2"]


@pytest.mark.usefixtures("_upgraded")
def test_it_does_not_return_to_a_volume_that_is_gone(site):
    go_back, _ = read_question(site)
    del site.swarm.second.engine.volumes["data"]
    refusal = site.user.refused(site.swarm.first, go_back)
    assert "h2 has no volume data" in refusal
    site.user.follow(site.swarm.first, refusal)
    assert list_problems(site) == []


@pytest.mark.usefixtures("_upgraded")
def test_a_sticky_slot_returns_to_the_data_from_before_it_was_sticky(site):
    update(site, "--sticky")
    follow(site, read_question(site)[0])
    assert find_hosts(site, "db") == ["h2"]
    assert list_problems(site) == []
