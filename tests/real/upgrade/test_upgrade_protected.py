"""A release's protection, save, take-over and hand-back go on after an upgrade."""

import compileall

import pytest

from tests.real.pools import await_copies, cleaning_pools
from tests.real.record_projects import Projects, use_projects
from tests.real.upgrading import upgrade_with_mirrors
from tests.real.versions import LATEST, SOURCE, unpacked

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

READ = "echo $RELEASE; cat /data/rows"


def describe(user: Projects):
    """What no upgrade may change."""
    volumes = user.swarm.daemons[1].get("/swarmd/volumes")
    assert volumes["Missing"] == []
    return (
        [user.swarm.containers(name) for name in ("shop_db", "notes_db")],
        {(volume["Hostname"], volume["Name"], volume["State"]) for volume in volumes["Volumes"]},
        {(kept["Name"], kept["NodeID"], kept["Condition"]) for kept in volumes["Kept"]},
    )


def undo_the_release(user: Projects) -> None:
    assert user.run_in_task("shop", READ).split() == ["2", "first", "second"]
    user.run("shop", "swarmd stack rollback --with-data --yes shop")
    assert user.run_in_task("shop", READ).split() == ["1", "first"]


def restore_the_backup(user: Projects) -> None:
    user.run_in_task("shop", "echo unwanted >/data/rows")
    user.run("shop", "swarmd volume restore shop_db.1")
    assert user.run_in_task("shop", READ).split() == ["1", "first"]


def change_sides(user: Projects) -> None:
    user.run("notes", "swarmd down --hand-back --yes")
    assert user.run_under_compose("notes", READ).split() == ["1", "compose", "swarm"]
    user.run("notes", "docker compose down")

    user.run_under_compose("diary", "echo again >>/data/rows")
    assert "was handed back" in user.run("diary", "swarmd up --dry-run", status=None)
    user.run("diary", "swarmd up --take-over")
    assert user.run_in_task("diary", READ).split() == ["1", "compose", "swarm", "again"]


@pytest.mark.upgrade
def test_all_of_it_goes_on(hosts, tmp_path, engine_bin):
    hosts.reset()
    code = unpacked(LATEST / SOURCE, tmp_path / "release")
    assert compileall.compile_dir(code, quiet=1)
    for daemon in hosts.daemons.values():
        daemon.source = code
    with cleaning_pools(hosts):
        user = use_projects(hosts, tmp_path / "projects", engine_bin)
        before = describe(user)
        upgrade_with_mirrors(hosts, (3, 2, 1))
        assert describe(user) == before
        assert "Nothing had to change" in user.run("shop", "swarmd up")
        undo_the_release(user)
        restore_the_backup(user)
        change_sides(user)
        await_copies(hosts, 1)
