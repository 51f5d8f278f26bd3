"""All hosts of a swarm with protected projects are lost, and new ones take their place."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from swarmd.cli.commands import rebuild
from swarmd.sim.fakes.volumes import SimArchive
from tests.unit.protection.conftest import DB, PROTECT, WEB, Blog

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize("one_host", [6], indirect=True, ids=["six hosts"]),
]

WIKI = """
name: wiki
services: {pages: {image: busybox, restart: always, volumes: ["pages:/pages"]}}
volumes: {pages: {}}
"""


def read_pages(blog: Blog) -> tuple[str, ...]:
    engine = find_wiki_engine(blog)
    return engine.directories[engine.locate("wiki_pages")]


def find_wiki_engine(blog: Blog):
    tasks = blog.view.tasks_of(blog.view.service_named("wiki_pages").id).values()
    (node_id,) = {task.node_id for task in tasks if task.is_wanted and task.is_running}
    return next(host.engine for host in blog.world.live() if host.node_id == node_id)


@pytest.fixture
def lost(blog: Blog, monkeypatch: pytest.MonkeyPatch) -> Blog:
    """The saved state knows a copy on each mirror that is later than the project's last backup."""
    blog.run(PROTECT)
    Path("wiki.yaml").write_text(WIKI)
    blog.run("swarmd up --pull never -f wiki.yaml")
    engine = find_wiki_engine(blog)
    engine.directories[engine.locate("wiki_pages")] += ("a page",)
    blog.run("swarmd protect --yes -f wiki.yaml")
    blog.user.wait(120)
    blog.run("swarmd volume backup blog_db")
    blog.user.wait(120)
    return lose_all_hosts(blog, monkeypatch)


def lose_all_hosts(blog: Blog, monkeypatch: pytest.MonkeyPatch) -> Blog:
    for host in blog.world.machines[:3]:
        blog.stop(host, power=True)
    new = blog.swarm.first = blog.world.machines[3]
    archive = SimArchive(new.engine, lambda: True, blog.world.storage)
    monkeypatch.setattr(rebuild, "Restic", lambda: archive)
    monkeypatch.setattr(rebuild, "asyncio", SimpleNamespace(run=blog.swarm.loop.run_until_complete))
    for host in blog.world.machines[3:]:
        host.engine.images.update(("mariadb", "busybox"))
    return blog


def restore(blog: Blog) -> str:
    (file,) = blog.folder.glob("swarmd/backups-*.env")
    return blog.run(f"swarmd restore --from {PROTECT.split()[-1]} --secret-file {file} --nodes 1")


def test_each_project_returns_on_one_host_and_is_protected_again_on_three(lost: Blog) -> None:
    said = restore(lost)
    assert "the backup of wiki_pages.1 lacks the later writes that its mirror has" in said
    assert "a row" in lost.read("db", "data")
    assert "an upload" in lost.read("web", "files")
    assert "a page" in read_pages(lost)

    lost.run("swarmd node rm h1 h2 h3")
    for host in lost.world.machines[4:]:
        lost.join(host, lost.swarm.first, "manager")
    lost.user.wait(10)
    assert "If h4 dies, another host starts db and web" in lost.run("swarmd protect --yes")
    assert "If h4 dies, another host starts pages" in lost.run("swarmd protect -y -f wiki.yaml")

    lost.swarm.first = lost.world.machines[4]
    lost.survive()
    assert "a page" in read_pages(lost)


def test_protect_on_the_one_rebuilt_host_says_where_it_stands(lost: Blog) -> None:
    restore(lost)
    began = lost.world.loop.now
    said = lost.run("swarmd protect --yes")
    assert "If h4 dies, the swarm stops with it" in said
    assert "There is no mirror of db and web" in said
    assert lost.world.loop.now - began < 60


def test_a_deployment_is_saved_without_a_backup(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    blog.run(PROTECT)
    blog.user.wait(61 - blog.swarm.loop.now % 60)
    blog.write_file(db=DB, web=WEB, cache={"restart": "always"})
    blog.run("swarmd up -d --pull never")
    assert "The last deployment is not saved yet" in blog.run("swarmd protect --dry-run")
    blog.user.wait(62)
    assert "is not saved yet" not in blog.run("swarmd protect --dry-run")

    restore(lose_all_hosts(blog, monkeypatch))
    assert blog.view.service_named("blog_cache")


def test_the_forecast_names_what_a_new_host_lacks(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    for node in ("h1", "h2", "h3"):
        blog.run(f"swarmd node update --label-add disk=ssd {node}")
    constraints = ["node.labels.disk==ssd", "node.role==manager", "node.platform.os==linux"]
    blog.up(db={**DB, "deploy": {"placement": {"constraints": constraints}}}, web=WEB)
    assert "That waits until a new host meets node.labels.disk==ssd, or you" in blog.run(PROTECT)

    lose_all_hosts(blog, monkeypatch)
    with pytest.raises(AssertionError, match="the command does not end"):
        restore(blog)
    blog.run("swarmd node update --label-add disk=ssd h4")
    assert "a row" in blog.read("db", "data")
