"""A trial starts the project on clones, and touches nothing else."""

import pytest

from swarmd.client.http import Client
from swarmd.model.storage.operation import Phase
from tests.unit.advice.helpers.chores import judge
from tests.unit.protection.conftest import DB, PROTECT, WEB, Blog

pytestmark = pytest.mark.slow

PROXY = {
    "cap_add": ["SYS_TIME"],
    "volumes": ["/var/run/docker.sock:/var/run/docker.sock:ro", "/etc/ssl:/etc/ssl:ro"],
}


def begin_trial(blog: Blog) -> None:
    request = {"Action": "trial", "Slot": "blog_db", "Mirror": True, "Start": True}
    blog.user.wait_until(lambda: not blog.view.open_operations())
    Client("unix:///simulated").post("/swarmd/operations", request)
    blog.user.wait_until(lambda: blog.view.operations()["blog_db.1/trial"].phase is Phase.STARTING)


def check_nothing_is_left(blog: Blog) -> None:
    blog.user.wait(90)
    names = [service.name for service in blog.view.services().values()]
    names += [network.spec.name for network in blog.view.networks().values()]
    names += [name for m in blog.world.machines if m.daemon for name in m.engine.volumes]
    assert not [name for name in names if "trial" in name or "incoming" in name]


def test_both_copies_start_while_the_project_runs_on(blog: Blog) -> None:
    blog.run(PROTECT)
    rows = blog.read("db", "data")
    said = blog.run("swarmd protect --trial")
    assert "The mirror of db and web works." in said
    assert "The backup of db and web works." in said
    assert blog.read("db", "data") == rows
    check_nothing_is_left(blog)
    blog.survive()


def test_it_has_only_its_clones_and_its_network(blog: Blog) -> None:
    blog.up(db=DB, web=WEB | {"deploy": {"labels": {"swarmd.route": "blog.test:80"}}}, proxy=PROXY)
    blog.run(PROTECT)
    begin_trial(blog)
    view = blog.view
    specs = [view.spec(service) for service in view.services().values() if "trial" in service.name]
    assert len(specs) == 3
    for spec in specs:
        (network,) = spec.task_template.networks
        assert view.network(network.target).spec.internal
        assert spec.name.partition("-")[0].removeprefix("blog_") in network.aliases
        assert all(
            "-incoming-" in mount.source for mount in spec.task_template.container_spec.mounts
        )
        assert not spec.ports
        assert not spec.task_template.container_spec.capability_add
        assert "swarmd.route" not in spec.labels
    blog.run("swarmd volume cancel db")
    check_nothing_is_left(blog)


def test_a_database_that_exits_on_its_copy_fails_the_trial(blog: Blog) -> None:
    def crash(machine, what, container) -> None:
        if what == "start" and "blog_db-trial" in container.name:
            blog.swarm.loop.call_later(3, machine.engine.exited, container.id, 1)

    blog.run(PROTECT)
    assert judge()[0] == "protected"
    blog.world.on_act = crash
    assert "mirror of db and web failed: db " in blog.run("swarmd protect --trial", 1)
    assert judge() == ("unsaved", "the last trial of its copies has failed")
    check_nothing_is_left(blog)


def test_it_gives_way_to_a_restore(blog: Blog) -> None:
    blog.run("swarmd protect -y")
    begin_trial(blog)
    blog.run("swarmd volume restore --mirror db")
    assert "given way" in blog.view.operations()["blog_db.1/trial"].problem
    assert "a row" in blog.read("db", "data")
