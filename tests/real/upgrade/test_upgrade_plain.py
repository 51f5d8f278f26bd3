"""An upgrade leaves what the `docker` command has deployed as it is, and with its data."""

import compileall
from functools import partial

import pytest

from tests.real.pools import cleaning_pools
from tests.real.record_plain import REPLICAS, PlainSwarm, use_plain
from tests.real.upgrading import upgrade_with_mirrors
from tests.real.versions import LATEST, SOURCE, unpacked

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

BOUND = ("wiki_db", "wiki_notes", "wiki_files")
READ = "cat /data/rows"


def describe(user: PlainSwarm):
    """What no upgrade may change."""
    return (
        {name: user.swarm.containers(name) for name in REPLICAS},
        {service["ID"]: service["Spec"] for service in user.swarm.get(1, "/services")},
        user.list_left_data(),
    )


def has_homes(swarm, service, numbers):
    """Whether exactly these hosts are homes of the service."""
    homes = [
        node["Description"]["Hostname"]
        for node in swarm.get(1, "/nodes")
        if any(label.startswith(f"swarmd.home.{service}.") for label in node["Spec"]["Labels"])
    ]
    return homes == list(map(swarm.host, numbers))


def test_no_task_restarts_and_left_data_keeps_its_question(hosts, tmp_path, engine_bin):
    hosts.reset()
    code = unpacked(LATEST / SOURCE, tmp_path / "release")
    assert compileall.compile_dir(code, quiet=1)
    for daemon in hosts.daemons.values():
        daemon.source = code
    with cleaning_pools(hosts):
        user = use_plain(hosts, tmp_path / "plain", engine_bin)
        before = describe(user)
        upgrade_with_mirrors(hosts, (3, 2, 1))
        for name in BOUND:
            (task,) = hosts.running(name)
            hosts.eventually(f"{name} is bound", partial(has_homes, hosts, name, [task.place]))
        assert has_homes(hosts, "wiki_peers", [])
        assert describe(user) == before

        (question,) = user.list_left_data()
        user.run(f"swarmd volume return ledger.1 {question.split()[-1]}")
        hosts.eventually("it is back", lambda: user.run_in_tasks("ledger", READ) == ["first\n"])
        assert user.list_left_data() == []

        for name in ("shop_db", "wiki_db"):
            hosts.docker(1, "service", "update", "--force", "--update-monitor=1s", name)
            assert user.run_in_tasks(name, READ) == ["first\n"]
        assert hosts.containers("wiki_peers") == before[0]["wiki_peers"]
