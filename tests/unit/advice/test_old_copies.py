"""No task writes to a copy that a move has left behind, unless somebody names that copy."""

import functools

import pytest

from swarmd.api.message import Request
from swarmd.deploy.pulls import Puller
from swarmd.model.storage.data_labels import OLD_COPY
from swarmd.model.storage.volumes import REPLICA_SUFFIX, SHARED_HOME
from tests.advice import find_commands
from tests.unit.advice.conftest import ROW, Site
from tests.unit.advice.helpers.backups import UP, _deploy, mount, read, rename, write  # noqa: F401
from tests.unit.advice.helpers.daily import run
from tests.unit.advice.helpers.old_copies import (
    CREATE,
    NEW_ROW,
    ROLLBACK,
    list_hosts,
    move_and_write,
)
from tests.unit.advice.helpers.stamps import prune, read_status
from tests.unit.api.access.parts import caller

pytestmark = pytest.mark.slow

FOLDER = "--mount type=bind,source=/srv/uploads,target=/uploads"
NOWHERE = "--constraint node.labels.none==yes"


def return_to_former_name(site: Site, flags: str = FOLDER) -> str:
    """Create `blog_db` by hand after its data has moved under another name.  Returns the status."""
    rename(site, "db", pg=mount("data"))
    move_and_write(site, "blog_pg")
    run(site, "swarmd service rm blog_pg")
    run(site, f"{CREATE} --name blog_db --sticky {flags} busybox")
    site.user.wait(15)
    return site.user.run(site.swarm.first, "swarmd status").out


@pytest.mark.parametrize("removes_old_copy", [False, True])
def test_a_rollback_of_a_rename_finds_the_moved_data(site: Site, removes_old_copy: bool) -> None:
    rename(site, "db", pg=mount("data"))
    move_and_write(site, "blog_pg")
    if removes_old_copy:
        run(site, "swarmd volume rm --old-copies")
    run(site, ROLLBACK)
    assert list_hosts(site) == ["h3"]
    assert NEW_ROW in read(site.world.machines[2])
    assert "follows its volumes" in run(site, "swarmd history")


def test_a_tenant_is_told_who_can_choose_a_copy(site: Site) -> None:
    move_and_write(site, "blog_db")
    run(site, "swarmd stop")
    prune(site.swarm.third)
    site.user.wait(70)
    assert "administrator" not in read_status(site)
    with pytest.MonkeyPatch.context() as patch:
        tenant = functools.partial(Request, caller=caller(stacks="blog"))
        patch.setattr("tests.advice.Request", tenant)
        status = read_status(site)
        assert "To use the old copy on h2, as an administrator" in status
        assert "To go on without that data (" in status
        refusal = run(site, find_commands(status)[0], 1)
    assert "needs the role administer" in refusal
    site.user.follow(site.swarm.first, refusal)
    run(site, "swarmd start")
    assert list_hosts(site) == ["h2"]
    assert ROW in read(site.swarm.second)


def test_one_of_two_copies_is_marked_before_a_protection(site: Site) -> None:
    run(site, f"{CREATE.replace('blog_data', 'notes')} --name notes {NOWHERE} busybox")
    for host in site.world.machines[1:]:
        host.engine.volume("notes", {})
    marks = find_commands(run(site, "swarmd protect --yes notes", 1))
    assert [mark.split()[-1] for mark in sorted(marks)] == ["h2", "h3"]
    run(site, max(marks))
    assert "with the data on h2" in site.user.run(site.swarm.first, "swarmd protect notes").out


def test_a_service_of_a_former_name_finds_the_moved_data(site: Site) -> None:
    assert "Nothing is wrong" in return_to_former_name(site, "")
    assert list_hosts(site) == ["h3"]


@pytest.mark.parametrize(("choice", "host"), [(0, "h3"), (1, "h2")])
def test_a_slot_whose_home_has_an_old_copy_and_a_folder_waits_for_a_decision(
    site: Site, choice: int, host: str
) -> None:
    status = return_to_former_name(site)
    assert list_hosts(site) == []
    assert "blog_data is on h3" in site.user.refused(
        site.swarm.first, "swarmd volume backup blog_db"
    )
    site.user.run(site.swarm.first, "swarmd volume rm --old-copies")
    assert NEW_ROW in read(site.world.machines[2])
    assert find_commands(status)[choice] == f"swarmd volume return blog_db.1 {host}"
    run(site, find_commands(status)[choice])
    assert list_hosts(site) == [host]


def test_a_home_that_is_labelled_as_old_waits_for_a_decision(site: Site) -> None:
    run(site, "swarmd stop")
    run(site, f"swarmd node update --label-add {OLD_COPY}blog_data=yes h2")
    run(site, "swarmd start --wait-timeout 10", 1)
    run(site, find_commands(site.user.run(site.swarm.first, "swarmd status").out)[1])
    assert list_hosts(site) == ["h2"]
    assert ROW in read(site.world.machines[1])


def test_a_restore_at_home_replaces_the_old_copy(site: Site) -> None:
    run(site, "swarmd volume backup blog_db")
    return_to_former_name(site)
    run(site, "swarmd volume restore blog_db")
    assert list_hosts(site) == ["h2"]
    assert ROW in read(site.world.machines[1])


def test_the_label_of_a_home_names_its_copy(site: Site) -> None:
    move_and_write(site, "blog_db")
    run(site, "swarmd node update --label-add swarmd.home.blog_db.1=yes h2")
    run(site, "swarmd node update --label-rm swarmd.home.blog_db.1 h3")
    run(site, "swarmd restart")
    assert list_hosts(site) == ["h2"]


def test_a_running_slot_returns_to_its_old_copy_by_one_command(site: Site) -> None:
    move_and_write(site, "blog_db")
    assert "name the node" in run(site, "swarmd volume return blog_db", 1)
    assert "blog_db.1 goes on with its data on h2" in run(site, "swarmd volume return blog_db h2")
    site.user.wait(10)
    assert list_hosts(site) == ["h2"]
    assert ROW in read(site.world.machines[1])
    assert NEW_ROW in read(site.world.machines[2])
    run(site, "swarmd volume return blog_db h2")
    assert "Nothing is wrong" in run(site, "swarmd status")


def test_a_slot_does_not_stop_for_a_node_that_cannot_serve_its_data(site: Site) -> None:
    move_and_write(site, "blog_db")
    go_back = "swarmd volume return blog_db h2"
    run(site, "swarmd node update --availability pause h2")
    site.user.follow(site.swarm.first, site.user.refused(site.swarm.first, go_back))
    del site.swarm.second.engine.volumes["blog_data"]
    assert "h2 has no volume blog_data" in run(site, go_back, 1)
    assert list_hosts(site) == ["h3"]


def read_marks(site: Site) -> list[str]:
    """The volumes that are labelled as old copies on h2."""
    node = site.swarm.first.daemon.view().node(site.world.machines[1].node_id)
    return sorted(key.removeprefix(OLD_COPY) for key in node.spec.labels if OLD_COPY in key)


def create_and_move(site: Site, source: str, flags: str = "") -> list[str]:
    """Replace the stack by the service `db`, and move that from h2.  Returns the marks."""
    run(site, "swarmd down")
    run(site, "swarmd node update --label-add swarmd.home.db.1=yes h2")
    run(site, f"{create_with(source)} --name db --sticky {flags} busybox")
    assert list_hosts(site) == ["h2"]
    run(site, "swarmd volume move db.1 h3")
    return read_marks(site)


def create_with(source: str) -> str:
    field = source.replace('"', '""')
    return CREATE.replace("source=blog_data", f"'\"source={field}\"'")


@pytest.mark.parametrize(
    ("source", "flags", "count"),
    [
        ("{{.Service.Name}}-data", "", 1),
        ("{{.Service.ID}}-{{ordinal .Task.Slot}}", "", 1),
        ("data" + REPLICA_SUFFIX, f"--label {SHARED_HOME}=db --replicas 2", 2),
    ],
)
def test_the_label_of_a_home_names_copies_whose_names_are_templates(
    site: Site, source: str, flags: str, count: int
) -> None:
    names = create_and_move(site, source, flags)
    assert len(names) == count
    run(site, "swarmd node update --label-add swarmd.home.db.1=yes h2")
    assert read_marks(site) == []
    run(site, "swarmd node update --label-rm swarmd.home.db.1 h3")
    run(site, "swarmd service update -d --no-resolve-image --force db")
    site.user.wait(30)
    assert list_hosts(site) == ["h2"]
    run(site, "swarmd service rm db")
    site.user.wait(30)
    run(site, "swarmd volume rm --old-copies --force")
    assert set(names) <= site.world.machines[1].engine.volumes.keys()


@pytest.mark.parametrize("flags", ["", "--sticky", "--mode global", "--mode replicated-job"])
def test_no_task_starts_on_an_old_copy_whose_name_is_a_template(site: Site, flags: str) -> None:
    run(site, f"swarmd node update --label-add {OLD_COPY}web-h2=yes h2")
    source = "{{.Service.Name}}-{{.Node.Hostname}}"
    run(site, f"{create_with(source)} --name web --constraint node.hostname==h2 {flags} busybox")
    site.user.wait(15)
    assert "web-h2" not in site.world.machines[1].engine.volumes
    assert read_marks(site) == ["web-h2"]
    run(site, f"swarmd node update --label-rm {OLD_COPY}web-h2 h2")
    site.user.wait(15)
    assert "web-h2" in site.world.machines[1].engine.volumes


@pytest.mark.parametrize("flags", ["", "--sticky"])
def test_a_volume_that_a_task_already_writes_to_is_no_old_copy(site: Site, flags: str) -> None:
    run(site, f"{create_with('files')} --name web --constraint node.hostname==h2 {flags} busybox")
    site.user.wait(15)
    run(site, f"swarmd node update --label-add {OLD_COPY}files=yes h2")
    site.user.wait(5)
    assert read_marks(site) == []


def test_a_service_that_is_not_sticky_writes_to_an_old_copy_only_if_asked(site: Site) -> None:
    move_and_write(site, "blog_db")
    run(site, f"{CREATE} --name plain -l swarmd.sticky=no --constraint node.hostname==h2 busybox")
    assert list_hosts(site) == ["h3"]
    run(site, f"{CREATE},readonly --name reader --constraint node.hostname==h2 busybox")
    assert list_hosts(site) == ["h2", "h3"]
    run(site, "swarmd service rm reader")
    assert list_hosts(site) == ["h3"]
    explained = site.user.run(site.swarm.first, "swarmd service explain plain").out
    (unmark,) = (command for command in find_commands(explained) if "old-copy" in command)
    assert unmark.endswith(" h2")
    run(site, unmark)
    assert list_hosts(site) == ["h2", "h3"]


def test_a_move_during_up_is_not_undone(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    write(db=mount("data"), web=mount("data"))
    run(site, UP)
    write(db=mount("data"), web=mount("data", backup="@yearly"))
    move_once = functools.cache(lambda: move_and_write(site, "blog_db"))
    fetch_volumes = Puller.fetch_volumes

    def fetch_slowly(*args):
        move_once()
        return fetch_volumes(*args)

    with monkeypatch.context() as patch:
        patch.setattr(Puller, "fetch_volumes", fetch_slowly)
        assert "Planning again, because volume blog_data has moved to another node" in run(site, UP)
    run(site, "swarmd restart")
    assert list_hosts(site) == ["h3"]


def test_a_rollback_skips_the_revision_at_which_the_stack_was_down(site: Site) -> None:
    run(site, "swarmd down")
    write(db=mount("data"), web={})
    run(site, UP)
    assert "(rollback to 1)" in run(site, ROLLBACK)
    assert run(site, "swarmd service ls --format {{.Name}}") == "blog_db\n"
    run(site, f"{ROLLBACK} 2")
    assert run(site, "swarmd service ls -q") == ""
    revisions = site.user._call("GET", "/swarmd/stacks/blog/revisions").read()
    assert revisions.count(b'"IsEmpty":true') == 2
