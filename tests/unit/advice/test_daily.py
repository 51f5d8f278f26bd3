"""Stopped and one-off services keep a project's data through backups, deployments and rollbacks."""

import pytest

from swarmd.dispatcher.control.homes import evict_slots
from swarmd.model.rollout import PULL_POLICY
from swarmd.model.settings import home_label
from swarmd.model.task import Task
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from swarmd.store.entry import PutTask
from swarmd.store.losses import find_last_backup
from tests.advice import find_commands
from tests.unit.advice.conftest import Site
from tests.unit.advice.test_projects import UP, write_project

pytestmark = pytest.mark.slow

DB = {"volumes": ["data:/d"]}
RUN = "swarmd run -d --pull never --name once db"
BROKEN = {"image": "broken:1", "restart": "no"}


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


def test_a_backup_neither_interrupts_nor_repeats_nor_starts_a_command(site: Site) -> None:
    site.swarm.loop.run_until_complete(set_up_backups(Client(site.world), site.swarm.first))
    with pytest.MonkeyPatch.context() as patch:  # its client is gone before it has attached
        patch.setattr("swarmd.cli.commands.daily.attach.OneOff.run", lambda _: 0)
        run(site, "swarmd run --pull never --name held db migrate")
    run(site, f"{RUN} migrate")
    run(site, "swarmd volume backup --detach blog_db")
    site.user.wait(10)
    assert "blog_once still runs" in run(site, "swarmd volume ps")
    finish(site, "once")
    assert "done" in run(site, "swarmd volume ps")
    assert [task.state for task in list_tasks(site, "once")] == ["complete"]
    assert [task.state for task in list_tasks(site, "held")] == ["shutdown"]


@pytest.mark.parametrize("command", ["swarmd stop", "swarmd service scale --detach blog_db=0"])
def test_scheduled_backups_go_on_without_the_task_of_the_homes_owner(site: Site, command) -> None:
    site.swarm.loop.run_until_complete(set_up_backups(Client(site.world), site.swarm.first))
    write_project(db=DB | {"deploy": {"labels": {"swarmd.backup": "* * * * *"}}}, worker=DB)
    run(site, UP)
    run(site, command)
    stopped_at = site.swarm.first.daemon.now()
    site.user.wait(90)
    assert find_last_backup(site.swarm.first.daemon.view(), ("blog_db", 1)).at > stopped_at
    assert list_running_images(site, "db") == []


def test_stop_says_that_dumps_pause(site: Site) -> None:
    run(site, "swarmd service update --detach --backup @daily --backup-command dump blog_db")
    assert "db gets no backups until it starts" in run(site, "swarmd stop")


def test_a_command_does_not_follow_its_slot_to_another_home(site: Site) -> None:
    run(site, f"{RUN} migrate")
    view = site.swarm.first.daemon.view()
    (node,) = view.nodes().values()
    changes = evict_slots(view, node, [home_label("blog_db", 1)], view.time)
    new = (change.record for change in changes if isinstance(change, PutTask))
    assert [view.spec_of(task).name for task in new] == ["blog_db"]


def test_no_second_server_starts_on_the_data(site: Site) -> None:
    site.user.follow(site.swarm.first, run(site, RUN, 1))
    assert "another image" not in run(site, RUN)
    assert len(site.find_hosts()) == 1


def test_the_former_image_stays_off_data_that_a_command_has_migrated(site: Site) -> None:
    run(site, "swarmd stop db")
    write_project(db=DB | BROKEN)
    (command,) = find_commands(run(site, f"{RUN} migrate"))
    assert "may have migrated" in run(site, f"{command} --pull never", 1)
    site.user.wait(10)
    assert list_running_images(site, "db") == []


def test_a_failed_command_neither_fails_a_deployment_nor_hides_its_migration(site: Site) -> None:
    write_project(db=DB | BROKEN)
    run(site, f"{RUN} check")
    write_project(db=DB, web={})
    run(site, UP)
    write_project(db=DB, web={}, migrate=DB | BROKEN)
    assert "may have migrated" in run(site, UP, 1)


def test_a_command_follows_the_pull_policy_never(site: Site) -> None:
    site.swarm.first.engine.images.add("local:1")
    write_project(db=DB, tool={"image": "local:1", "pull_policy": "never"})
    run(site, "swarmd run -d --name once tool")
    spec = site.swarm.first.daemon.view().spec_of(*list_tasks(site, "once"))
    assert (spec.image, spec.labels[PULL_POLICY]) == ("local:1", "never")


def test_a_stopped_migration_has_not_completed(site: Site) -> None:
    awaits = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
    write_project(db=DB | awaits | {"image": "app:2"}, migrate={"restart": "no"})
    run(site, f"{UP} --timeout 3s", 1)
    run(site, "swarmd stop migrate")
    site.user.wait(15)
    assert list_running_images(site, "db") == ["busybox:latest"]
    run(site, f"{UP} --timeout 3s", 1)
    finish(site, "migrate")
    assert list_running_images(site, "db") == ["app:2"]


def test_an_automatic_rollback_starts_no_stopped_service(site: Site) -> None:
    web = {"restart": "no", "deploy": {"update_config": {"monitor": "1m"}}}
    write_project(db=DB | {"command": "new"}, web=web)
    run(site, f"{UP} -d")
    run(site, "swarmd stop db")
    finish(site, "web", 1)
    assert "rollback to 1" in run(site, "swarmd stack history blog")
    assert list_running_images(site, "db") == []
    run(site, "swarmd start db")
    (task,) = (task for task in list_tasks(site, "db") if task.is_running)
    assert not site.swarm.first.daemon.view().spec_of(task).task_template.container_spec.args


def test_an_exited_server_is_not_started_without_its_anonymous_volume(site: Site) -> None:
    engine, (task,) = site.swarm.first.engine, list_tasks(site, "db")
    engine.sources[task.status.container.container_id] += (engine.volume("a" * 64, {}).name,)
    run(site, "swarmd start")
    finish(site, "db")
    assert "has the anonymous volume" in site.user.run(site.swarm.first, UP).err
    for verb in ("start", "restart", "stop"):
        assert "would lose the data" in run(site, f"swarmd {verb}", 1)
    assert list_running_images(site, "db") == []
    run(site, "swarmd start --renew-anon-volumes")
    assert list_running_images(site, "db") == ["busybox:latest"]
