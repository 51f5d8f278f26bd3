"""A followed tag as a release: its platforms, its pull, its migration and its volumes."""

import json
from pathlib import Path

import pytest

from swarmd.sim.fakes import engine_state
from tests.advice import find_commands
from tests.sim.helpers.following import TAG, site

__all__ = ["site"]

FOLLOWS = {"swarmd.follow-image": "* * * * *"}
AFTER_MIGRATION = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
NAMES = ("blog_migrate", "blog_web", "blog_worker")
STACK_DEPLOY = "stack deploy -c compose.yml blog"


def write_project(**services):
    common = {"image": TAG, "deploy": {"labels": FOLLOWS}}
    project = {"name": "blog", "services": {name: common | own for name, own in services.items()}}
    Path("compose.yml").write_text(json.dumps(project))


class Blog:
    """A migration and two servers of one image.  `fates` makes those of a digest misbehave."""

    def __init__(self, site, monkeypatch):
        self.site = site
        self.fates = {}
        self.acts = []
        monkeypatch.setattr(engine_state, "fate_of", self._find_fate)
        for machine in site.world.machines:
            monkeypatch.setattr(machine.engine, "on_act", self._watch(machine.engine.on_act))

    @staticmethod
    def _identify(container):
        return container.name.strip("/").partition(".")[0], container.image.partition("@")[2]

    def _find_fate(self, container):
        name, digest = self._identify(container)
        usual = engine_state.SCRIPT if name == "blog_migrate" else "app"
        return self.fates.get((name, digest), usual)

    def _watch(self, on_act):
        def record(act, container):
            self.acts.append((act, *self._identify(container)))
            on_act(act, container)

        return record

    def deploy(self, command="up", **migrate):
        write_project(migrate=migrate, web=AFTER_MIGRATION, worker=AFTER_MIGRATION)
        self.site.run(command)

    def list_digests(self):
        return set(map(self.site.digest, NAMES))


@pytest.fixture
def blog(site, monkeypatch):
    return Blog(site, monkeypatch)


def test_only_the_image_of_the_nodes_platform_counts(site):
    def release(**kind):
        digest = site.registry.push_index(TAG, **kind)
        site.pass_check()
        return digest

    first = site.registry.push_index(TAG, amd64="a1", s390x="s1")
    site.create()
    site.registry.indexes[first] = None
    tasks = site.run("service ps -q web")
    release(amd64="a1", s390x="s2")
    assert "new image" not in site.run("status")
    release(s390x="s3")
    assert "has no image for linux/amd64" in site.run("status")
    assert site.run("service ps -q web") == tasks

    release(amd64="a2", s390x="s3", is_broken=True)
    tasks = site.run("service ps -q web")
    release(amd64="a2", s390x="s4")
    assert (site.list_running(), site.run("service ps -q web")) == ({first}, tasks)
    assert {release(amd64="a3", s390x="s4")} == site.list_running()


def test_notify_tells_once_of_an_image_under_two_indexes(site):
    site.registry.indexes[site.first_digest] = None
    site.create("--follow-image-action notify")
    for other in ("s1", "s2"):
        site.registry.push_index(TAG, amd64="a", s390x=other)
        site.pass_check()
    assert ["new image for web" in title for title in site.list_messages()] == [True]


def test_no_task_stops_for_an_image_that_cannot_be_pulled(site):
    site.create()
    tasks = site.run("service ps -q web")
    site.manager.engine.pulling = "refuses"
    new = site.release()
    assert site.run("service ps -q web") == tasks
    assert "could not be pulled on h1" in site.run("status")
    site.manager.engine.pulling = "answers"
    site.pass_check()
    assert site.list_running() == {new}


@pytest.mark.parametrize("command", ["up", STACK_DEPLOY])
def test_a_migration_goes_first_and_only_its_own_failure_takes_all_back(site, blog, command):
    blog.deploy(command)
    good = site.release()
    assert blog.list_digests() == site.list_running() == {good}
    acts = [(act, name) for act, name, digest in blog.acts if digest == good and act != "create"]
    assert acts[:2] == [("start", "blog_migrate"), ("exit", "blog_migrate")]
    assert site.run("stack history blog").count("follow-image") == 1

    def fail(culprit):
        bad = site.registry.push(TAG)
        blog.fates[culprit, bad] = engine_state.BROKEN
        for _ in range(3):
            site.pass_check()
        return bad

    bad = fail("blog_migrate")
    assert blog.list_digests() == site.list_running() == {good}
    assert ("start", "blog_web", bad) not in blog.acts
    assert "the deployment of blog failed, and is taken back" in site.run("status")

    bad = fail("blog_worker")
    assert blog.list_digests() == {bad}
    assert "may have migrated a database" in site.run("stack history blog")
    assert site.run("stack history blog").count("follow-image") == 3


def test_no_server_goes_back_alone_from_a_migration_that_stays(site, blog):
    write_project(migrate={"volumes": ["/data"]}, web=AFTER_MIGRATION, worker=AFTER_MIGRATION)
    site.run("up")
    bad = site.registry.push(TAG)
    blog.fates["blog_worker", bad] = engine_state.BROKEN
    site.pass_check()
    site.pass_check()
    assert blog.list_digests() == {bad}
    assert "may have migrated" in site.run("stack history blog")


@pytest.mark.parametrize("labels", [{}, FOLLOWS | {"swarmd.follow-image-action": "notify"}])
def test_no_server_goes_without_its_migration(site, blog, labels):
    blog.deploy(deploy={"labels": labels})
    site.release()
    assert blog.list_digests() == {site.first_digest}
    assert "blog_migrate takes no new image by itself" in " ".join(site.run("status").split())


def test_a_stopped_service_holds_the_others_up(site, blog):
    blog.deploy()
    site.run("stop worker")
    new = site.release()
    assert blog.list_digests() == {site.first_digest}
    assert "blog_worker was stopped" in " ".join(site.run("status").split())
    site.run("start worker")
    site.pass_check()
    assert blog.list_digests() == {new}


def test_a_new_volume_waits_for_up_which_keeps_it(site, blog):
    blog.deploy()
    new = site.registry.push(TAG)
    site.registry.volumes[new] = ("/data",)
    site.pass_check()
    assert blog.list_digests() == {site.first_digest}
    status = " ".join(site.run("status").split())
    assert "VOLUME /data" in status
    site.user.ok(site.manager, find_commands(status)[0])
    assert blog.list_digests() == {new}
    assert '"Target": "/data"' in site.run("service inspect blog_web")

    newer = site.registry.push(TAG)
    site.registry.volumes[newer] = ("/data",)
    site.pass_check()
    assert blog.list_digests() == {newer}
