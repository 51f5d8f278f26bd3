"""The helpers of `test_daily` that other tests use too."""

import pytest

from swarmd.model.task import Task
from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.projects import UP, write_project

DB = {"volumes": ["data:/d"]}


@pytest.fixture(autouse=True)
def _deploy(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    site.swarm.first.engine.missed_events = 0
    write_project(db=DB)
    run(site, UP)


def run(site: Site, command: str, code: int = 0) -> str:
    ran = site.user.run(site.swarm.first, command)
    assert ran.code == code, ran
    return ran.out + ran.err


def list_tasks(site: Site, name: str) -> list[Task]:
    view = site.swarm.first.daemon.view()
    return list(view.tasks_of(view.service_named(f"blog_{name}").id).values())


def list_running_images(site: Site, name: str) -> list[str]:
    view = site.swarm.first.daemon.view()
    return [view.spec_of(task).image for task in list_tasks(site, name) if task.is_running]


def finish(site: Site, name: str, code: int = 0) -> None:
    (task,) = (task for task in list_tasks(site, name) if task.is_running)
    site.swarm.first.engine.exited(task.status.container.container_id, code)
    site.user.wait(10)
