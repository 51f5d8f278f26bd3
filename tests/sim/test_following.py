"""Services that follow a tag, on whole daemons and through the command line."""

import json
import subprocess
import sys

import pytest

from swarmd.ports.registries import RegistryError
from tests.advice import find_commands
from tests.sim.helpers.following import HOST, PROJECT, TAG
from tests.sim.helpers.following import site as site
from tests.unit.daemon.lifecycle.helpers.restore import bring_back, empty, taken

DATA = "--sticky --mount src=data,dst=/d --backup @yearly"


def test_a_new_image_goes_live_at_its_time_with_one_lookup(site):
    site.registry.passwords[HOST] = "secret"
    site.run(f"registry login -u ci --password-stdin {HOST}", "secret")
    site.create()
    site.create("--mode global", name="agent")
    site.registry.lookups.clear()
    new = site.registry.push(TAG)
    site.pass_check(then_s=-2)
    assert site.list_running() == {site.first_digest}
    site.pass_check()
    assert site.list_running() == {new}
    assert site.registry.lookups == [TAG]
    assert f"has the new image {new[:19]}" in site.run("history web")
    assert site.list_messages() == []

    site.run("service update -d --follow-image '' web")
    assert site.release() == site.digest("agent")
    assert site.digest() == new


def test_the_services_own_login_is_tried_after_the_swarms(site, monkeypatch):
    site.run(f"registry login -u ci --password-stdin {HOST}", "expired")
    site.registry.passwords[HOST] = "p"
    monkeypatch.setenv("DOCKER_AUTH_CONFIG", json.dumps({"auths": {HOST: {"auth": "dTpw"}}}))
    site.create("--with-registry-auth")
    site.create("--replicas 0", name="stranger")
    assert {site.release()} == site.list_running()
    assert site.digest("stranger") == site.first_digest


@pytest.mark.parametrize("action", ["pause", "rollback"])
def test_a_bad_image_is_taken_back_reported_once_and_not_tried_again(site, action):
    site.create(f"--replicas 2 --update-failure-action {action}")
    site.release(is_broken=True)
    tasks = site.run("service ps -q web")
    site.pass_check()
    assert site.list_running() == {site.first_digest}
    assert site.run("service ps -q web") == tasks
    (message,) = site.list_messages()
    assert "failed, and is rolled back" in message
    assert {site.release()} == site.list_running()


def test_a_rollback_by_hand_lasts_until_the_user_asks_again(site):
    site.create()
    new = site.release()
    site.run("service rollback -d web")
    site.pass_check()
    assert site.list_running() == {site.first_digest}
    assert "was taken back before" in site.run(f"service update -d --image {TAG} web")
    site.pass_check()
    assert site.list_running() == {new}


def test_notify_tells_of_each_image_once_and_its_advice_deploys_it(site):
    site.create("--follow-image-action notify")
    site.release()
    site.pass_check()
    new = site.release()
    assert ["new image for web" in title for title in site.list_messages()] == [True, True]
    assert site.digest() == site.first_digest
    site.user.ok(site.manager, find_commands(site.run("status"))[0])
    assert site.list_running() == {new}
    assert "new image for" not in site.run("status")


def test_there_is_no_update_without_a_backup(site):
    site.set_up_backups()
    site.create(DATA)
    site.world.storage.is_reachable = False
    new = site.release()
    assert site.digest() == site.first_digest
    assert "not updated, because the backup of web.1 failed" in site.run("status")
    site.world.storage.is_reachable = True
    site.pass_check(then_s=50)
    assert site.list_running() == {new}


def test_a_shared_home_is_backed_up_and_runs_again_before_the_update(site):
    site.set_up_backups()
    home = "--label swarmd.shared-home=db"
    site.run(f"service create -d --name db {DATA} {home} busybox")
    site.create(f"--sticky --mount src=files,dst=/f {home}")
    new = site.registry.push(TAG)
    site.user.wait_until(lambda: site.digest() == new, 120)
    view = site.manager.daemon.view()
    assert view.operations()["db.1/backup"].phase == "done"
    assert any(task.is_ready for task in view.tasks_of(view.service_named("db").id).values())


def test_a_new_leader_updates_once_the_backup_is_done(site):
    site.add_managers()
    site.set_up_backups()
    site.create(f"{DATA} --constraint node.hostname==h3")
    new = site.registry.push(TAG)
    view = site.swarm.second.daemon.view
    site.user.wait_until(lambda: "web.1/backup" in view().open_operations())
    site.lose_leader()
    site.user.wait_until(lambda: site.digest() == new)
    assert view().operations()["web.1/backup"].phase == "done"


def test_the_old_image_does_not_return_to_data_that_a_new_one_has_had(site):
    site.create("--sticky --mount src=data,dst=/d")
    bad = site.release(is_broken=True)
    site.release()
    assert site.digest() == bad
    assert site.first_digest not in site.list_running()
    assert "may have migrated" in site.run("history web")
    assert "failed, and is paused" in site.run("status")


def test_a_limit_holds_for_the_whole_registry_and_the_next_leader(site):
    site.add_managers()
    site.create("--replicas 0")
    site.create("--replicas 0", name="other", tag=f"{HOST}/other:1")
    site.registry.lookups.clear()
    site.registry.lookup_error = RegistryError("too many requests", 100)
    new = site.release()
    assert site.run("status").count("cannot check for a new image") == 2
    site.registry.lookup_error = None
    site.lose_leader()
    site.pass_check()
    assert len(site.registry.lookups) == 1
    site.pass_check(then_s=10)
    assert site.digest() == new
    assert "cannot check" not in site.run("status")


def test_a_canary_waits_for_the_user_and_an_abort_rejects_it(site):
    site.create("--replicas 2 --canary 50% -p 8080:80")
    assert {site.release(), site.first_digest} == site.list_running()
    assert "runs as a canary" in site.run("status")
    site.run("service abort web")
    site.pass_check()
    assert site.list_running() == {site.first_digest}


def test_no_job_runs_because_of_a_new_image(site):
    site.create("--mode replicated-job")
    site.create("--mode replicated-job --schedule @yearly", name="report")
    assert site.release() == site.digest("report")
    assert site.list_running() == {site.first_digest}
    assert "would run web again" in site.run("status")


def test_without_replicas_the_first_task_decides(site):
    site.create()
    site.run("service scale -d web=0")
    assert site.release(is_broken=True) == site.digest()
    site.run("service scale -d web=1")
    site.pass_check()
    assert site.list_running() == {site.first_digest}


@pytest.mark.parametrize("deploy", ["up", "up --pull always", "stack deploy -c compose.yml blog"])
def test_a_deployment_neither_goes_back_nor_takes_a_failed_image(site, deploy):
    site.run(deploy)
    good = site.release()
    assert "follow-image" in site.run("stack history blog")
    tasks = site.run("service ps -q blog_web")
    assert "sha256" not in site.run(deploy)
    assert site.run("service ps -q blog_web") == tasks
    site.release(is_broken=True)
    tasks = site.run("service ps -q blog_web")
    assert ("was taken back" in site.run(deploy)) == (deploy != "up")
    site.registry.lookup_error = RegistryError("it is down")
    assert ("gave no digest" in site.run(deploy)) == (deploy != "up")
    assert (site.digest("blog_web"), site.run("service ps -q blog_web")) == (good, tasks)


def test_a_project_keeps_its_image_through_stop_down_and_rollback(site):
    site.run("up")
    good = site.release()
    site.release()
    site.run("stack rollback blog")
    site.pass_check()
    assert site.list_running() == {good}
    site.run("stop")
    site.release()
    assert not site.list_running()
    site.run("down")
    assert "that it ran last" in site.run("up")
    assert site.digest("blog_web") == good


def test_a_deployment_warns_of_the_settings_that_its_file_lacks(site, tmp_path):
    site.run("up")
    site.run("service update -d --follow-image-action notify blog_web")
    assert " web keeps swarmd.follow-image-action, set by hand" in site.run("up")
    project = PROJECT | {"services": {"web": {"image": TAG}}}
    (tmp_path / "compose.yml").write_text(json.dumps(project))
    assert " web no longer follows its tag" in site.run("up")
    flags = f"--follow-image @daily --follow-image-action update --image {TAG}@{site.first_digest}"
    assert "the digest lasts only until" in site.run(f"service update -d {flags} blog_web")
    assert " web keeps swarmd.follow-image" in site.run("up")


@pytest.mark.parametrize("is_wanted", [False, True])
def test_a_restore_does_not_bring_back_an_image_that_was_taken_back(site, is_wanted):
    run = site.swarm.loop.run_until_complete
    site.create()
    backup = run(taken(site.manager))
    doubtful = site.release()
    site.run("service rollback -d web")
    run(empty(site.swarm, site.manager))
    run(bring_back(site.manager, backup))
    site.pass_check()
    site.pass_check()
    assert site.list_running() == {site.first_digest}
    status = site.run("status")
    assert "before the swarm was restored" in status
    if is_wanted:
        site.user.ok(site.manager, find_commands(status)[0])
        assert site.list_running() == {doubtful}
    assert {site.release()} == site.list_running()
    assert "new image for" not in site.run("status")


_LIST_MODULES = """
import sys
import swarmd.daemon.main
from tests.sim.helpers.following import Site, Swarm, terminal

swarm = Swarm()
swarm.loop.run_until_complete(swarm.found())
with terminal(swarm) as user:
    site = Site(user)
    for command in ("create -d --name web busybox", "update -d --follow-image @daily web"):
        site.run(f"service {command}")
        user.wait(3)
        site.run("status")
        print(*(name in sys.modules for name in sys.argv[1:]))
swarm.end()
"""


def test_a_manager_loads_the_feature_only_when_a_service_uses_it(pytestconfig):
    """The simulated registry stands in for the last module."""
    modules = ("swarmd.manager.following", "swarmd.health.images", "swarmd.engine.tags")
    command = [sys.executable, "-c", _LIST_MODULES, *modules]
    output = subprocess.check_output(command, cwd=pytestconfig.rootpath, text=True)
    assert output.splitlines() == ["False False False", "True True False"]
