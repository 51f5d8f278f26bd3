"""A project whose migration reaches its database over the network, and a laptop with other files."""

from pathlib import Path

import pytest

from swarmd.deploy import _migrations
from swarmd.model.settings import BACKUP
from tests.advice import find_commands
from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.backups import UP
from tests.unit.advice.helpers.daily import (
    DB,
    finish,
    list_running_images,
    list_tasks,
    run,
)
from tests.unit.advice.helpers.daily import _deploy as _deploy
from tests.unit.advice.helpers.projects import write_project
from tests.unit.advice.helpers.sources import UPDATE, edit, read_spec

pytestmark = pytest.mark.slow

RUN = "swarmd run -d --pull never web true"
SEND = "swarmd up -d --pull never --timeout 5s"


def write_release(version: int, stage: str = "production") -> None:
    app = {"image": f"app:{version}"}
    write_project(
        db=DB | {"environment": {"PASSWORD": stage}},
        migrate=app | {"restart": "no", "depends_on": ["db"]},
        web=app | {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}},
    )


def release(site: Site, version: int) -> None:
    write_release(version)
    run(site, SEND, 1)
    site.user.wait(15)
    finish(site, "migrate")
    site.user.wait(30)
    assert list_running_images(site, "web") == [f"app:{version}"]


@pytest.mark.parametrize("is_stopped", [False, True])
def test_run_leaves_deployed_dependencies_as_they_are(site: Site, is_stopped: bool) -> None:
    release(site, 1)
    before = read_spec(site), read_spec(site, "blog_migrate"), list_tasks(site, "migrate")
    if is_stopped:
        run(site, "swarmd stop db")
    write_release(2, stage="laptop")
    run(site, RUN)
    site.user.wait(15)
    assert (read_spec(site), read_spec(site, "blog_migrate"), list_tasks(site, "migrate")) == before
    assert list_running_images(site, "db") == ["busybox:latest"]


@pytest.mark.parametrize("user", ["web", "cache"])
def test_run_gives_no_deployed_service_the_laptops_secret(site: Site, user: str) -> None:
    def declare(**services: dict) -> None:
        write_project(db=DB | {"secrets": ["pw"]}, **services)
        edit(lambda project: project.update(secrets={"pw": {"file": "pw.txt"}}))

    Path("pw.txt").write_text("production")
    declare()
    run(site, UP)
    before = list_tasks(site, "db")
    declare(**{"cache": {}, "web": {"depends_on": ["cache"]}} | {user: {"secrets": ["pw"]}})
    Path("pw.txt").write_text("laptop")
    assert "secret blog_pw has other data here than in the swarm" in run(site, RUN, 1)
    Path("pw.txt").write_text("production")
    run(site, RUN)
    assert list_tasks(site, "db") == before


@pytest.mark.parametrize(
    "way", ["stack rollback -d --no-resolve-image blog", "service rollback -d blog_web"]
)
def test_each_way_back_warns_of_a_completed_migration(site: Site, way: str) -> None:
    release(site, 1)
    release(site, 2)
    assert "migrate has completed with the new image app:2" in run(site, f"swarmd {way}")


POSTGRES = {"image": "postgres", "volumes": ["data:/var/lib/postgresql/data"]}
CLIENT_WARNING = "web has started the new image app:2, and may have migrated the database in"


@pytest.mark.parametrize(
    ("way", "web", "is_warned"),
    [
        ("stack rollback -d --no-resolve-image blog", {"depends_on": ["db"]}, True),
        ("service rollback -d blog_web", {"environment": {"URL": "postgres://db:5432/a"}}, True),
        ("stack rollback -d --no-resolve-image blog", {"environment": {"db": "my.db"}}, False),
    ],
)
def test_each_way_back_warns_of_a_databases_client(site: Site, way, web, is_warned) -> None:
    for version in (1, 2):
        write_project(db=POSTGRES, web={"image": f"app:{version}", **web})
        run(site, f"{UP} --wait")
    assert (CLIENT_WARNING in run(site, f"swarmd {way}")) is is_warned


def crash_at_start(site: Site, name: str, image: str) -> list[str]:
    """Returns the list to which the image of each later start of that service is added."""
    started = []

    def crash(machine, what, container) -> None:
        if what == "start" and container.name.startswith(f"blog_{name}."):
            started.append(container.image.partition("@")[0])
            if container.image.startswith(image):
                site.swarm.loop.call_later(1, machine.engine.exited, container.id, 1)

    site.world.on_act = crash
    return started


@pytest.mark.parametrize("action", ["", "pause", "rollback"])
def test_a_failed_client_of_a_database_goes_back_only_if_its_file_asks(site: Site, action) -> None:
    web = {"depends_on": ["db"]}
    if action:
        web["deploy"] = {"update_config": {"failure_action": action}}
    write_project(db=POSTGRES, web={"image": "app:1", **web})
    run(site, f"{UP} --wait")
    write_project(db=POSTGRES, web={"image": "app:2", **web})
    started = crash_at_start(site, "web", "app:2")
    said = run(site, f"{UP} --wait", 1)
    site.user.wait(60)
    assert CLIENT_WARNING in said or action == "pause"
    assert ("app:1" in started) is (action == "rollback")


def test_no_former_image_returns_after_a_completed_migration(site: Site) -> None:
    release(site, 1)
    started = crash_at_start(site, "web", "app:2")
    write_release(2)
    run(site, SEND, 1)
    site.user.wait(15)
    finish(site, "migrate")
    site.user.wait(90)
    assert set(started) == {"app:2"}
    assert list_running_images(site, "migrate") == []


def test_a_rollback_runs_the_migration_only_beside_the_restored_database(site: Site) -> None:
    release(site, 1)
    write_release(2, stage="new")
    edit(lambda project: project["services"]["db"].update(stop_grace_period="20s"))
    run(site, SEND, 1)
    site.user.wait(15)
    finish(site, "migrate")
    run(site, "swarmd stack rollback -d --no-resolve-image blog")
    site.user.wait(40)
    (migration,), (database,) = (
        [task for task in list_tasks(site, name) if task.is_running] for name in ("migrate", "db")
    )
    assert migration.running_at > database.running_at


def test_a_deployment_does_not_stop_a_migration_half_way(site: Site, monkeypatch) -> None:
    monkeypatch.setattr(_migrations, "_TIMEOUT_S", 20.0)
    release(site, 1)
    write_release(2)
    run(site, SEND, 1)
    assert "Waiting for" not in run(site, SEND, 1)
    write_release(3)
    refusal = run(site, SEND, 1)
    assert list_running_images(site, "migrate") == ["app:2"]
    assert "would stop blog_migrate half way" in refusal
    run(site, *find_commands(refusal))
    run(site, SEND, 1)
    assert list_running_images(site, "migrate") == ["app:3"]


def test_a_rollback_keeps_what_was_set_by_hand(site: Site) -> None:
    for version in (1, 2):
        write_project(db=DB, web={"image": f"app:{version}"})
        run(site, UP)
    number = run(site, "swarmd stack history blog").splitlines()[-2].split()[0]
    run(site, f"{UPDATE} --backup @daily blog_db")
    said = run(site, f"swarmd stack rollback --no-resolve-image blog {number}")
    assert f"blog_db keeps {BACKUP}, set by hand" in said
    assert (read_spec(site).labels[BACKUP], list_running_images(site, "web")) == (
        "@daily",
        ["app:1"],
    )
