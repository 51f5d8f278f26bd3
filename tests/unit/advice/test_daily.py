"""Stopped and one-off services keep a project's data through backups, deployments and rollbacks."""

import functools
from collections.abc import Callable
from pathlib import Path

import pytest

from swarmd.api.message import Request
from swarmd.client.http import Client as HttpClient
from swarmd.dispatcher.control.homes import evict_slots
from swarmd.errors import UnavailableError
from swarmd.model.deployment.rollout import PULL_POLICY
from swarmd.model.names import short_image
from swarmd.model.settings import home_label
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from swarmd.store.entry import PutTask
from swarmd.store.losses import find_last_backup
from tests.advice import find_commands
from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.daily import DB, finish, list_running_images, list_tasks, run
from tests.unit.advice.helpers.daily import _deploy as _deploy
from tests.unit.advice.helpers.projects import UP, write_project
from tests.unit.api.access.parts import caller

pytestmark = pytest.mark.slow

RUN = "swarmd run -d --pull never --name once db"
BROKEN = {"image": "broken:1", "restart": "no"}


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
    engine = site.swarm.first.engine
    (task,) = list_tasks(site, "db")
    engine.sources[task.status.container.container_id] += (engine.volume("a" * 64, {}).name,)
    run(site, "swarmd start")
    finish(site, "db")
    assert "has the anonymous volume" in site.user.run(site.swarm.first, UP).err
    for verb in ("start", "restart", "stop"):
        assert "would lose the data" in run(site, f"swarmd {verb}", 1)
    assert list_running_images(site, "db") == []
    run(site, "swarmd start --renew-anon-volumes")
    assert list_running_images(site, "db") == ["busybox:latest"]


@pytest.mark.parametrize("is_new", [True, False])
def test_a_removed_command_with_a_new_image_still_prevents_the_rollback(site: Site, is_new) -> None:
    awaits = {"depends_on": {"check": {"condition": "service_completed_successfully"}}}
    run(site, "swarmd stop db")
    write_project(db=DB | {"image": "app:2" if is_new else "busybox"})
    run(site, f"{RUN} migrate")
    run(site, "swarmd service rm blog_once")
    write_project(db=DB | awaits | {"image": "app:2"}, check=BROKEN)
    output = run(site, UP, 1)
    assert "Revision 2 failed" in output
    assert ("a one-off command has run the image app:2" in output) == is_new
    run(site, "swarmd service rm blog_check", int(not is_new))
    site.user.run(site.swarm.first, "swarmd -p blog restart --wait-timeout 5 db")
    assert ("busybox:latest" in list_running_images(site, "db")) != is_new


def interfere(monkeypatch: pytest.MonkeyPatch, site: Site, act: Callable[[HttpClient], object]):
    """Somebody else acts when the next command first waits."""
    wait = site.user.wait

    def act_and_wait(seconds: float) -> None:
        monkeypatch.setattr(site.user, "wait", wait)
        act(HttpClient("unix:///simulated"))
        wait(seconds)

    monkeypatch.setattr(site.user, "wait", act_and_wait)


def test_a_stop_is_no_success_of_a_deployment_or_a_start(site: Site, monkeypatch) -> None:
    write_project(db=DB | {"command": "new"})
    for command, words in ((UP, "has stopped db"), ("swarmd start", "stopped meanwhile")):
        interfere(monkeypatch, site, lambda client: client.post("/swarmd/services/blog_db/stop"))
        assert words in run(site, command, 1)
        site.user.wait(2)
        assert "blog_db: stopped" in run(site, "swarmd stack history blog")
    assert "no longer stopped: db" in run(site, UP)
    run(site, "swarmd stop")
    assert run(site, "swarmd stack history blog").count("converged") == 2


def test_up_starts_an_exited_server_without_a_revision_or_a_former_version(site: Site) -> None:
    finish(site, "db")
    run(site, "swarmd stop")
    assert "Nothing would change" not in run(site, f"{UP} --dry-run", 2)
    assert "Revision" not in run(site, UP)
    site.user.wait(10)
    finish(site, "db")
    write_project(db=DB | {"image": "app:2"})
    run(site, UP)
    assert (list_running_images(site, "db"), len(list_tasks(site, "db"))) == (["app:2"], 3)
    run(site, f"{UP} -d --force-recreate --quiet-pull --wait-timeout 60")
    assert len(list_tasks(site, "db")) == 4


def test_no_command_waits_for_ever(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    run(site, "swarmd node update --availability pause h1")
    assert "--wait-timeout 3 has passed" in run(site, "swarmd restart --wait-timeout 3", 1)
    interfere(monkeypatch, site, lambda client: client.delete("/services/blog_once"))
    assert "was removed, and it has not run" in run(site, f"{RUN} migrate", 1)
    monkeypatch.setattr("swarmd.cli.commands.daily.attach._PLACEMENT_TIMEOUT_S", 3)
    assert "no node has the command" in run(site, f"{RUN} migrate", 1)
    assert run(site, "swarmd service ls --format {{.Name}}") == "blog_db\n"


def test_a_command_mounts_what_it_is_given(site: Site) -> None:
    (site.folder / "$seed").write_text("rows")
    for mount, words in (
        (".:/out", "would not reach"),
        (f"{site.folder}/new:/out", "would not reach"),
        ("./typo:/in:ro", "does not exist"),
        ("typo:/in", "no node has the external volume"),
    ):
        assert words in run(site, f"swarmd run -v {mount} db load", 1)
    run(site, "swarmd run -d --name once -v files:/f -v /srv:/srv -v ./$seed:/seed:ro db load")
    view = site.swarm.first.daemon.view()
    container = view.spec_of(*list_tasks(site, "once")).task_template.container_spec
    assert {mount.source for mount in container.mounts} == {"data", "files", "/srv"}
    assert (len(container.configs), len(list_tasks(site, "db"))) == (1, 1)


def test_dry_runs_change_nothing_and_only_orphans_are_removed(site: Site) -> None:
    write_project(db=DB, web={}, old={})
    run(site, f"{UP} -d")
    write_project(db=DB, web={}, new={}, tool={"depends_on": ["new"]})
    listing = "swarmd service ls --format {{.Name}}"
    for line in (
        "run --dry-run --remove-orphans tool",
        "exec --dry-run --index 1 db ls",
        "pull --dry-run",
    ):
        assert "Would " in run(site, f"swarmd -p blog {line}")
    assert run(site, listing).split() == ["blog_db", "blog_old", "blog_web"]
    run(site, "swarmd run -d --name once --remove-orphans db migrate")
    assert run(site, listing).split() == ["blog_db", "blog_once", "blog_web"]


def test_a_restart_keeps_the_volume_of_the_image_and_so_does_up(site: Site) -> None:
    engine = site.swarm.first.engine

    def find_directory() -> str:
        (task,) = (task for task in list_tasks(site, "web") if task.is_running)
        return volume_path(*engine.volumes_of(task.status.container.container_id))

    engine.registry.volumes = {"app:1": ("/v",)}
    write_project(web={"image": "app:1"})
    run(site, "swarmd stack deploy --detach=false -c compose.yaml blog")
    engine.directories[find_directory()] += ("row",)
    site.user.wait(2)
    for command in ("swarmd restart web", "swarmd up", "swarmd restart web"):
        run(site, command)
        assert "row" in engine.directories[find_directory()]


def test_a_kept_volume_of_an_image_is_listed_and_can_be_removed(site: Site) -> None:
    engine = site.swarm.first.engine
    engine.registry.volumes = {"app:1": ("/v",)}
    run(site, "swarmd service create -d --name app app:1")
    site.user.wait(5)
    (name,) = (name for name, volume in engine.volumes.items() if volume.target)
    run(site, "swarmd service rm app")
    site.user.wait(20)
    assert name in run(site, "swarmd volume ls --orphans")
    run(site, f"swarmd volume rm --force {name}")
    assert name not in engine.volumes


def test_short_names_reach_slots_and_containers(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.swarm.loop.run_until_complete(set_up_backups(Client(site.world), site.swarm.first))
    for command in ("backup db", "backups db", "restore --dry-run db.1"):
        assert "blog_db.1" in run(site, f"swarmd volume {command}")
    for command in ("move db.1", "cancel db"):
        assert "blog_db" in run(site, f"swarmd volume {command}", 1)
    run(site, "swarmd service create --detach --no-resolve-image --name db busybox")
    assert "write blog_db.1 for the project's" in run(site, "swarmd volume restore db.1", 1)
    assert "blog_db.1" in run(site, "swarmd volume backups blog_db")

    passed: list[list[str]] = []
    monkeypatch.setattr("shutil.which", lambda name: name)
    monkeypatch.setattr("os.execv", lambda _, argv: passed.append(argv[3:]))
    monkeypatch.setattr(HttpClient, "find", lambda *_: None)  # no container is named db
    (name,) = (f"blog_db.1.{task.id}" for task in list_tasks(site, "db") if task.is_running)
    run(site, "swarmd cp -a db:/d db")
    run(site, "swarmd top db")
    run(site, "swarmd stats --no-stream db")
    assert passed == [
        ["cp", "-a", f"{name}:/d", "db"],
        ["top", name],
        ["stats", "--no-stream", name],
    ]


def test_a_restart_says_how_an_edit_arrives(site: Site) -> None:
    Path("conf").write_text("1")
    write_project(db=DB, web={"volumes": ["./conf:/conf:ro"], "ports": ["127.0.0.1:81:80"]})
    run(site, UP)
    assert "127.0.0.1:81->80/tcp" in run(site, "swarmd ps")
    assert "`swarmd up web`" in run(site, "swarmd restart")


def test_run_shows_the_plan_of_dependencies_only_if_they_change(site: Site) -> None:
    write_project(db=DB, cache={"volumes": ["files:/f"]}, tool={"depends_on": ["cache"]})
    assert "starts empty" in run(site, "swarmd run -d --pull never tool")
    assert "Project blog" not in run(site, "swarmd run -d --pull never tool")


def test_a_renamed_folder_brings_no_old_database_back_unasked(site: Site) -> None:
    Path("old").mkdir()
    Path("old/PG_VERSION").write_text("17")
    write_project(db=DB, app={"volumes": ["./old:/d"]})
    run(site, UP)
    write_project(db=DB, app={"volumes": ["./new:/d"]})
    planned = run(site, f"{UP} --dry-run", 2)
    assert "takes the place of volume blog_dir.old" in planned
    assert "no service mounts" not in planned
    Path("old").rename("new")
    run(site, f"{UP} {run(site, UP, 1).split('`')[1]}")
    write_project(db=DB, app={"volumes": ["./old:/d"]})
    returned = run(site, UP)
    assert "new and empty" not in returned
    assert "starts with the image's files" not in returned


def test_an_image_id_is_shown_by_twelve_digits(site: Site) -> None:
    image = f"sha256:{'a' * 64}"
    write_project(db=DB | {"image": image})
    plan = run(site, f"{UP} --dry-run", 2)
    assert "a" * 12 in plan
    assert "a" * 13 not in plan + short_image(image)


def test_a_renamed_service_starts_only_after_the_former_one_has_stopped(site: Site) -> None:
    write_project(pg=DB)
    stop, up = find_commands(run(site, f"{UP} --remove-orphans", 1))
    run(site, stop)
    assert list_running_images(site, "db") == []
    assert "starts empty" not in run(site, f"{up} --pull never")
    assert len(list_running_images(site, "pg")) == 1


def test_a_partner_has_the_backups_of_its_homes_owner(site: Site) -> None:
    site.swarm.loop.run_until_complete(set_up_backups(Client(site.world), site.swarm.first))
    write_project(db=DB, worker=DB)
    run(site, UP)
    run(site, "swarmd volume backup db")
    assert "blog_db.1" in run(site, "swarmd volume backups worker")


def test_a_long_refusal_names_every_grant(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    write_project(db=DB | {"ports": [f"{port}:80" for port in range(8000, 8028, 2)]})
    run(site, UP)
    limited = functools.partial(Request, caller=caller(stacks="blog"))
    monkeypatch.setattr("tests.advice.Request", limited)
    write_project(db={})
    assert run(site, UP, 1).count("--grant-add port=") == 14


def add_containers(monkeypatch: pytest.MonkeyPatch, *, is_running: bool, project="") -> list[str]:
    """Let a container have each name.  Returns the list of those that commands then reach."""
    entered = []
    find = HttpClient.find

    def find_container(client: HttpClient, path: str) -> object:
        if "/containers/" not in path:
            return find(client, path)
        return {
            "Id": "c0ffee" * 10,
            "Name": f"/{path.split('/')[-2]}",
            "State": {"Running": is_running},
            "Config": {"Labels": {"com.docker.compose.project": project}},
        }

    monkeypatch.setattr(HttpClient, "find", find_container)
    monkeypatch.setattr("shutil.which", lambda name: name)
    monkeypatch.setattr("os.execv", lambda _, argv: entered.append(argv[-1].partition(":")[0]))
    monkeypatch.setattr(
        "swarmd.cli.commands.daily.execute._execute", lambda _, name, __: entered.append(name)
    )
    return entered


@pytest.mark.parametrize("is_running", [False, True])
def test_no_container_takes_a_name_from_the_deployed_project(
    site: Site, monkeypatch: pytest.MonkeyPatch, is_running: bool
) -> None:
    entered = add_containers(monkeypatch, is_running=is_running)
    write_project(db=DB | {"container_name": "postgres"}, tool={"profiles": ["tools"]})
    (task,) = list_tasks(site, "db")
    for command in ("swarmd exec -T {} true", "swarmd cp note {}:/tmp", "swarmd top {}"):
        entered.clear()
        for name in ("db", "postgres", "blog-db-1"):
            assert ("its id c0ffee" in run(site, command.format(name))) == is_running
        run(site, command.format("other"))
        assert "is not running" in run(site, command.format("tool"), 1)
        assert entered == [f"blog_db.1.{task.id}"] * 3 + ["other"]


def test_cp_reaches_the_container_that_a_take_over_has_stopped(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    entered = add_containers(monkeypatch, is_running=False, project="blog")
    assert "For the service, write db" in run(site, "swarmd cp note blog-db-1:/tmp")
    run(site, "swarmd cp note db:/tmp")
    assert entered == ["blog-db-1", f"blog_db.1.{list_tasks(site, 'db')[0].id}"]


def test_a_broken_file_sends_no_command_for_a_service_to_a_container(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    entered = add_containers(monkeypatch, is_running=True)
    Path("compose.yaml").write_text("services: [")
    assert "compose.yaml" in run(site, "swarmd exec -T db true", 1)
    run(site, "swarmd exec -T other true")
    assert entered == ["other"]


def test_without_a_leader_exec_enters_no_container_in_place_of_a_service(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise UnavailableError("the swarm has no leader")

    entered = add_containers(monkeypatch, is_running=True)
    monkeypatch.setattr(HttpClient, "list", fail)
    assert "no leader" in run(site, "swarmd exec -T db true", 1)
    run(site, "swarmd exec -T other true")
    assert entered == ["other"]


def test_an_export_overwrites_no_file_that_appears_meanwhile(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = site.folder / "db.tar"
    monkeypatch.setattr(
        "swarmd.cli.commands.volume.copy.export_volume", lambda *_, **__: file.write_text("other")
    )
    assert "was created meanwhile" in run(site, "swarmd volume export db db.tar", 1)
    assert [found.read_text() for found in site.folder.glob("db.tar*")] == ["other"]
