"""The record of a volume decides where its slot runs, and not what a host or a client believes."""

import pytest

from swarmd.model.names import NAMESPACE_LABEL
from tests.advice import find_commands
from tests.unit.advice.conftest import ROW, Site
from tests.unit.advice.helpers.backups import UP, _deploy, mount, read, rename, write  # noqa: F401
from tests.unit.advice.helpers.daily import run
from tests.unit.advice.helpers.old_copies import CREATE, list_hosts, move_and_write
from tests.unit.advice.helpers.stamps import (
    PATH,
    POSTGRES,
    choose,
    forget_homes,
    prune,
    read_status,
)
from tests.unit.volumes.story import Story

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "ending", ["node rm {}", "node update --label-rm swarmd.home.blog_db.1 {}"]
)
def test_a_host_that_remembers_a_slot_still_has_to_show_its_stamp(site: Site, ending: str) -> None:
    first, second, _ = site.world.machines
    former = second.node_id
    run(site, "swarmd volume backup blog_db")
    run(site, "swarmd stop")
    site.user.ok(second, "swarmd swarm leave --force")
    prune(second)
    site.join(second, first, "worker")
    run(site, f"swarmd {ending.format(former)}")
    assert "was removed from h2" in run(site, "swarmd start --wait-timeout 10", 1)
    run(site, find_commands(read_status(site))[0])
    assert list_hosts(site) == ["h2"]
    assert ROW in read(second)


def test_a_restored_swarm_does_not_start_empty_where_the_slot_went(site: Site) -> None:
    first, second, third = site.world.machines
    file = site.back_up_swarm(first)
    move_and_write(site, "blog_db")
    run(site, "swarmd stop")
    for host in (second, third):
        site.stop(host)
    prune(third)
    site.erase_state(first)
    run(site, f"swarmd restore {file}")
    for host in (second, third):
        site.start(host)
    site.user.wait(30)
    assert list_hosts(site) == []
    assert "volume blog_data was removed from h3" in read_status(site)


def test_a_slot_without_a_home_avoids_an_old_copy_that_only_the_record_knows(site: Site) -> None:
    label = "swarmd.home.blog_db.1"
    run(site, f"swarmd node update --label-add {label}=yes h3")
    run(site, f"swarmd node update --label-rm {label} h2")
    run(site, "swarmd restart")
    assert list_hosts(site) == ["h3"]
    run(site, "swarmd down")
    forget_homes(site)
    site.start(site.swarm.second)
    run(site, "swarmd node rm --force h3")
    run(site, "swarmd volume accept-loss blog_db.1")
    assert "an old copy of the data" in run(site, f"{UP} --timeout 10s", 1)


@pytest.mark.parametrize("is_external", [False, True])
def test_up_asks_the_record_which_of_two_volumes_is_the_projects(
    site: Site, is_external: bool
) -> None:
    run(site, "swarmd down")
    site.swarm.third.engine.volume("blog_data", {})
    if is_external:
        project = site.folder / "compose.yaml"
        external = '{"name": "blog_data", "external": true}'
        project.write_text(project.read_text().replace('"data": {}', f'"data": {external}'))
        assert "h2 and h3 each have a volume blog_data" in run(site, UP, 1)
    else:
        assert "db stays on h2" in run(site, UP)
        assert list_hosts(site) == ["h2"]


def test_status_warns_of_the_removed_volume_of_a_slot_that_is_scaled_away(site: Site) -> None:
    run(site, "swarmd service scale blog_db=0")
    prune(site.swarm.second)
    site.user.wait(70)
    status = read_status(site)
    assert "WARNING" in status
    assert "volume blog_data was removed from h2" in status
    run(site, find_commands(status)[0])
    assert "was removed" not in read_status(site)


def test_the_record_leads_to_the_backups_of_a_former_name(site: Site) -> None:
    run(site, "swarmd volume backup blog_db")
    run(site, "swarmd down")
    owned = f"volume-label={NAMESPACE_LABEL}=blog"
    run(site, f"{CREATE},{owned} --name blog_pg --sticky -l {NAMESPACE_LABEL}=blog busybox")
    run(site, "swarmd service scale blog_pg=0")
    prune(site.swarm.second)
    site.user.wait(70)
    assert "its backups are those of blog_db.1" in " ".join(read_status(site).split())


def test_a_database_whose_image_is_an_id_gets_no_second_server(site: Site) -> None:
    write(db=POSTGRES)
    run(site, UP)
    by_id = f"--image sha256:{'a' * 64} --replicas 2"
    assert "2 servers" in run(
        site, f"swarmd service update -d --no-resolve-image {by_id} blog_db", 1
    )


def test_another_project_does_not_delete_the_volume_that_its_files_name(site: Site) -> None:
    run(site, "swarmd down")
    project = site.folder / "compose.yaml"
    project.write_text(project.read_text().replace('"data": {}', '"data": {"name": "blog_data"}'))
    assert "it belongs to stack blog" in run(site, "swarmd down --volumes -p pr-1 -f compose.yaml")
    run(site, UP)
    assert ROW in read(site.swarm.second)
    assert "Removing volume blog_data" in run(site, "swarmd down --volumes")


def test_writes_that_a_choice_has_left_behind_go_only_by_force(site: Site) -> None:
    move_and_write(site, "blog_db")
    run(site, "swarmd node update --label-add swarmd.home.blog_db.1=yes h2")
    run(site, "swarmd node update --label-rm swarmd.home.blog_db.1 h3")
    run(site, "swarmd restart")
    assert list_hosts(site) == ["h2"]
    assert "may be the only copy" in run(site, "swarmd volume rm --old-copies", 1)
    run(site, "swarmd volume rm --old-copies --force")


def test_a_host_that_joins_again_with_two_names_of_a_slot_gets_it_back(site: Site) -> None:
    first, second, _ = site.world.machines
    rename(site, "db", pg=mount("data"))
    site.user.ok(second, "swarmd swarm leave --force")
    prune(second)
    site.join(second, first, "worker")
    site.user.wait(20)
    status = read_status(site)
    assert "has joined again but has not shown the data" in status
    assert f"volume return blog_pg.1 {second.node_id}" in run(
        site, "swarmd service explain blog_pg"
    )
    choose(site, status)
    site.user.wait(20)
    assert "volume blog_data was removed from h2" in read_status(site)


def test_a_task_from_before_its_service_was_sticky_is_fenced(site: Site) -> None:
    second = site.swarm.second
    run(site, "swarmd down --volumes")
    run(site, "swarmd node update --availability pause h3")
    run(site, f"{CREATE} --name db --constraint node.role==worker busybox")
    assert list_hosts(site) == ["h2"]
    run(site, "swarmd node update --availability active h3")
    running = set(second.engine.containers)
    update = "swarmd service update -d --no-resolve-image"
    second.engine.directories[PATH] += (ROW,)
    run(site, f"{update} --sticky --backup @hourly --backup-mode live --failover-max-loss 2h db")
    run(site, "swarmd volume backup db")
    site.user.wait(70)
    assert set(second.engine.containers) == running
    assert Story.has_fence(second)
