"""Backups belong to the data: they outlast changes of a project's volumes and names."""

import json

import pytest
from msgspec.structs import replace

from swarmd.api.access.slots import check_slot
from swarmd.errors import NotFoundError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.operation import Action
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.user import Rights, UserRole
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.volumes.orders import _list_former_repositories
from tests.unit.advice.conftest import ROW, Site
from tests.unit.advice.helpers.backups import UP, mount, read, rename, write
from tests.unit.advice.helpers.backups import _deploy as _deploy
from tests.unit.advice.helpers.daily import run

pytestmark = pytest.mark.slow


def test_a_volume_that_was_added_later_is_named_and_never_an_old_copy(site: Site) -> None:
    _, second, third = site.world.machines
    run(site, "swarmd volume backup blog_db")
    write(db=mount("data", "files"))
    run(site, UP)
    second.engine.directories[volume_path("blog_data")] = ("a mistake",)
    second.engine.directories[volume_path("blog_files")] = ("an upload",)
    for flag in ("--trial", ""):
        said = run(site, f"swarmd volume restore {flag} blog_db")
        assert "WARNING: this backup has nothing of volume blog_files" in said
    assert ROW in read(second)
    assert "an upload" in read(second, "blog_files")

    run(site, "swarmd volume move blog_db h3")
    site.lose(third)
    said = run(site, "swarmd volume restore --lost")
    assert "WARNING: this backup has nothing of volume blog_files" in said
    assert ROW in read(second)
    assert "an upload" not in read(second, "blog_files")
    (kept,) = (name for name in second.engine.volumes if name.startswith("blog_files-before-"))
    assert kept in said
    assert "an upload" in read(second, kept)


def test_a_saved_volume_that_is_no_longer_mounted_is_named(site: Site) -> None:
    run(site, "swarmd volume backup blog_db")
    write(db=mount("files"))
    run(site, UP)
    refusal = run(site, "swarmd volume restore blog_db", 1)
    assert "has nothing of volume blog_files" in refusal
    assert "no longer mounts volume blog_data" in refusal
    write(db=mount("data", "files"))
    run(site, UP)
    run(site, "swarmd volume backup blog_db")
    write(db=mount("data"))
    run(site, UP)
    assert "no longer mounts volume blog_files" in run(site, "swarmd volume restore blog_db")


def test_a_service_that_shares_a_home_stands_for_it(site: Site) -> None:
    second = site.swarm.second
    write(db=mount("data"), web=mount("data"))
    run(site, UP)
    run(site, "swarmd volume backup blog_web")
    for name in ("blog_web", "blog_web.2", "blog_data"):
        assert run(site, f"swarmd volume backups {name} --format {{{{.Slot}}}}") == "blog_db.1\n"
    second.engine.directories[volume_path("blog_data")] = ("a mistake",)
    run(site, "swarmd volume restore blog_web")
    assert ROW in read(second)

    second.engine.copy_s = 1e9
    run(site, "swarmd volume backup -d blog_web")
    site.user.wait(2)
    assert "Cancelled the backup of blog_db.1" in run(site, "swarmd volume cancel blog_web")


def test_a_detached_operation_names_the_command_that_ends_it(site: Site) -> None:
    site.swarm.second.engine.copy_s = 1e9
    notice = run(site, "swarmd volume backup -d blog_db")
    site.user.wait(2)
    assert "Cancelled the backup of blog_db.1" in site.user.follow(site.swarm.first, notice)


def read_problem(site: Site, title: str) -> str:
    """The paragraph of `status` that has this title."""
    paragraphs = site.user.run(site.swarm.first, "swarmd status --all").out.split("\n\n")
    return next((text for text in paragraphs if title in text.partition("\n")[0]), "")


def test_a_backup_that_new_volumes_have_failed_is_not_merely_tried_again(site: Site) -> None:
    write(db=mount("data", backup="@yearly"))
    run(site, UP)
    run(site, "swarmd volume backup blog_db")
    run(site, "swarmd down --volumes")
    run(site, UP)
    run(site, "swarmd volume backup blog_db", 1)
    for _ in ("restore", "back up"):
        problem = read_problem(site, "the backup of blog_db.1 failed")
        step = next(line for line in problem.splitlines() if line.lstrip().startswith("To "))
        site.user.follow(site.swarm.first, step)
        site.user.wait(10)
    assert not read_problem(site, "the backup of blog_db.1 failed")
    assert any(ROW in read(host) for host in site.find_hosts())


def test_a_missing_volume_is_restored_only_while_it_is_missing(site: Site) -> None:
    run(site, "swarmd volume backup blog_db")
    run(site, "swarmd stop")
    del site.swarm.second.engine.directories[volume_path("blog_data")]
    failure = run(site, "swarmd volume backup blog_db", 1)
    assert "if it is still missing" in failure
    site.user.follow(site.swarm.first, failure)
    assert ROW in read(site.swarm.second)


def test_a_mirror_of_a_renamed_service_is_not_moved_into_the_pool(site: Site) -> None:
    rename(site, "db", "swarmd up -d --pull never", pg=mount("data"))
    for host in site.world.machines[1:]:
        site.stop(host)
        host.engine.has_pool = True
        site.start(host)
    site.user.wait(20)
    run(site, "swarmd service update -d --no-resolve-image --label-add swarmd.mirror=5s blog_db")
    run(site, "swarmd -p blog stop db")
    site.user.wait(20)
    problem = read_problem(site, "the mirror of blog_db.1")
    site.user.follow(site.swarm.first, problem.partition("more:")[0])
    assert not read_problem(site, "the mirror of blog_db.1")
    assert ROW in read(site.swarm.second)


def test_a_mirror_that_rests_for_a_loss_is_a_part_of_that_problem(site: Site) -> None:
    first, second, third = site.world.machines
    site.stop(third)
    third.engine.has_pool = True
    site.start(third)
    site.lose(second)
    run(site, "swarmd node rm --force h2")
    site.user.wait_until(lambda: third in site.find_hosts())
    run(
        site,
        "swarmd service update -d --no-resolve-image --mirror 5s --failover-max-loss 1h blog_db",
    )
    site.user.wait(10)
    problem = read_problem(site, "has started without the data")
    assert "because of it: blog_db.1 could not fail over" in problem
    site.user.follow(first, problem.partition("more:")[0])
    assert not read_problem(site, "has started without the data")


def test_a_failed_prune_says_how_it_ends(site: Site) -> None:
    def is_pruning() -> bool:
        return "blog_db.1/prune" in site.swarm.first.daemon.view().operations()

    write(db=mount("data", backup="@yearly"))
    run(site, UP)
    site.user.run(site.swarm.first, "swarmd volume backup -d blog_db")
    site.user.wait_until(is_pruning)
    assert "Cancelled the prune" in run(site, "swarmd volume cancel blog_db")
    assert "The swarm tries again" in read_problem(site, "the prune of blog_db.1 failed")


def test_a_sharer_shows_a_token_no_backups_of_another_stack(site: Site) -> None:
    labels = f"-l {NAMESPACE_LABEL}=shop -l {SHARED_HOME}=blog_db"
    run(site, f"swarmd service create -d --name shop_web --sticky {labels} busybox")
    rights = Rights(role=UserRole.DEPLOY, stacks=("shop",))
    with pytest.raises(NotFoundError):
        check_slot(site.swarm.first.daemon.view(), rights, "shop_web")


def list_backups(site: Site, name: str) -> list[str]:
    ran = site.user.ok(site.swarm.first, f"swarmd volume backups {name} --format {{{{.ID}}}}")
    return ran.split()


@pytest.mark.parametrize("labels", [{}, {"backup_command": "dump", "restore_command": "load"}])
def test_backups_follow_each_rename(site: Site, labels: dict[str, str]) -> None:
    second = site.swarm.second
    keys = mount("data", backup="@yearly", **labels)
    write(db=keys)
    run(site, UP)
    run(site, "swarmd volume backup blog_db")
    (first,) = list_backups(site, "blog_db")
    rename(site, "db", "swarmd up -d --pull never", pg=keys)  # the former one stays, stopped
    assert list_backups(site, "blog_pg") == [first]
    run(site, UP)
    site.user.wait(70)  # for the trial and the prune
    operations = run(site, "swarmd volume ps").splitlines()
    assert [line.split()[-1] for line in operations if line.startswith("blog_pg")] == ["done"] * 3
    assert "backup of blog_pg.1 done" not in run(site, "swarmd history blog_pg")
    routine = "prune of blog_pg.1 done"
    assert routine in run(site, "swarmd history blog_pg")
    assert routine not in run(site, "swarmd status")

    second.engine.directories[volume_path("blog_data")] = ("a mistake",)
    run(site, "swarmd volume backup blog_pg")
    both = list_backups(site, "blog_pg")
    assert (both[0], len(both)) == (first, 2)
    for name in ("db", "main"):
        run(site, "swarmd down")
        write(**{name: keys})
        run(site, UP)
        assert list_backups(site, f"blog_{name}") == both
        run(site, f"swarmd volume restore blog_{name} --at {first}")
        assert ROW in read(second)


@pytest.mark.parametrize("is_renamed_first", [True, False])
def test_a_renamed_service_waits_for_the_restore_of_its_lost_host(
    site: Site, is_renamed_first: bool
) -> None:
    _, second, third = site.world.machines
    run(site, "swarmd volume backup blog_db")
    if is_renamed_first:
        rename(site, "db", pg=mount("data"))
    site.lose(second)
    run(site, "swarmd node rm --force h2")
    if not is_renamed_first:
        write(pg=mount("data"))
        assert "swarmd volume restore --lost" in run(site, f"{UP} --timeout 10s", 1)
    site.user.wait(10)
    assert site.find_hosts() == []
    run(site, "swarmd volume restore --lost")
    assert site.find_hosts() == [third]
    assert ROW in read(third)


def test_backups_follow_to_another_owner_of_the_home(site: Site) -> None:
    run(site, "swarmd volume backup blog_db")
    saved = list_backups(site, "blog_db")
    write(db=mount("data"), web=mount("data", backup="@yearly"))
    run(site, UP)
    assert list_backups(site, "blog_web") == list_backups(site, "blog_db") == saved
    assert "blog_web.1 has the data" in run(site, "swarmd volume restore blog_db")


def test_a_rename_that_is_taken_back_keeps_the_last_backup(site: Site) -> None:
    write(db=mount("data"), web={})
    run(site, UP)
    run(site, "swarmd volume backup blog_db")
    rename(site, "db", pg=mount("data"), web={})
    run(site, "swarmd volume backup blog_pg")
    saved = list_backups(site, "blog_pg")
    run(site, "swarmd stack rollback blog")
    assert list_backups(site, "blog_db") == saved


def test_neither_another_stack_nor_a_reused_name_opens_a_repository(site: Site) -> None:
    first = site.swarm.first
    run(site, "swarmd volume backup blog_db")
    run(site, "swarmd down")
    labels = f"-l {NAMESPACE_LABEL}=shop -l {SHARED_HOME}=shop_db --mount src=blog_data,dst=/d"
    run(site, f"swarmd service create -d --name shop_db --replicas 0 --sticky {labels} busybox")
    assert list_backups(site, "shop_db") == []
    run(site, "swarmd service rm shop_db")
    write(pg=mount("data"))
    run(site, UP)

    def list_opened(action: Action) -> list[str]:
        view = first.daemon.view()
        crypto = first.daemon._ports.crypto
        operation = replace(view.operations()["blog_pg.1/backup"], action=action)
        former = _list_former_repositories(view, crypto, operation)
        return [repository.service for repository in former]

    assert (list_opened(Action.RESTORE), list_opened(Action.BACKUP)) == (["blog_db"], [])
    write(pg=mount("data"), db=mount("files"))
    run(site, UP)
    run(site, "swarmd volume backup blog_db")
    assert list_backups(site, "blog_pg") == list_opened(Action.RESTORE) == []
    run(site, "swarmd service rm blog_db")
    assert list_backups(site, "blog_pg") == list_opened(Action.RESTORE) == []


def test_all_services_with_data_in_a_home_without_a_backup_are_named(site: Site) -> None:
    write(db=mount("data"), media=mount("data"), web={})
    assert "The data of db, media has no backup." in run(site, UP)


def test_data_without_a_backup_is_mentioned_and_is_no_problem(site: Site) -> None:
    write(db=mount("data"), media=mount("files"), web={})
    for command in (f"{UP} --verbose", "swarmd status"):
        assert "The data of blog_db, blog_media has no backup." in run(site, command)
    assert "Nothing is wrong" in run(site, "swarmd status")
    assert json.loads(run(site, "swarmd status --json")) == []
    run(site, "swarmd volume backup blog_db")
    assert "The data of blog_media has no backup." in run(site, "swarmd status")
    write(web={})
    assert "no backup" not in run(site, "swarmd up -d --pull never -p shop")
    write(db=mount("data"), media=mount("files", backup="@daily"))
    assert "no backup" not in run(site, UP) + run(site, "swarmd status")


def test_the_plan_names_the_services_that_a_backup_stops(site: Site) -> None:
    line = "each backup (@daily) stops db, web while it copies"
    for labels in ({"backup_mode": "live"}, {"backup_command": "dump"}, {}):
        write(db=mount("data", backup="@daily", **labels), web=mount("data"), other={})
        assert (line in run(site, f"{UP} --dry-run", 2)) == (not labels)
    run(site, UP)
    assert line in run(site, "swarmd up --pull never --dry-run web")
    assert "each backup" not in run(site, "swarmd up --pull never --dry-run other")


def test_a_move_neither_lifts_the_refusal_of_a_backup_nor_causes_one(site: Site) -> None:
    run(site, "swarmd volume backup blog_db")
    run(site, "swarmd volume move blog_db h3")
    run(site, "swarmd volume backup blog_db")

    run(site, "swarmd down --volumes")
    run(site, UP)
    for _ in ("there", "and back"):
        assert "created anew" in run(site, "swarmd volume backup blog_db", 1)
        run(site, "swarmd volume move blog_db")
    assert "created anew" in run(site, "swarmd volume backup blog_db", 1)
    run(site, "swarmd volume backup --allow-empty blog_db")
    run(site, "swarmd volume backup blog_db")
