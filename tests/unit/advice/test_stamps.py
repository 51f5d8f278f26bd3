"""A task starts only on the copy that its volume's record names, and the advice gets it there."""

import re

import pytest
from msgspec.structs import replace

from swarmd.model.faults import Fault, FaultKind
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.homes import MOST_CHANGES, HomeChange, merged
from swarmd.model.storage.stamps import CopyRole, encode_stamp, parse_stamp
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.ports import DiskSpace
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.world import Machine
from swarmd.store import store
from swarmd.store.entry import PutVolume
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
from tests.unit.advice.helpers.stamps import (
    PATH,
    POSTGRES,
    choose,
    forget_homes,
    prune,
    read_status,
)

pytestmark = pytest.mark.slow


def read_role(host: Machine) -> CopyRole:
    return parse_stamp("blog_data", host.engine.stamps[PATH]).stamp.role


def test_a_move_leaves_one_current_stamp_and_holds_both_copies(site: Site) -> None:
    _, second, third = site.world.machines
    move_and_write(site, "blog_db")
    site.user.wait(2)
    assert (read_role(second), read_role(third)) == (CopyRole.OLD, CopyRole.CURRENT)
    assert second.engine.held == third.engine.held == {"blog_data"}
    run(site, "swarmd volume rm --old-copies")
    (record,) = site.swarm.first.daemon.view().volumes().values()
    assert (record.stack, record.node_ids, second.engine.held) == ("blog", (third.node_id,), set())
    run(site, "swarmd down --volumes")
    assert not site.swarm.first.daemon.view().volumes()
    run(site, UP)


def test_a_full_disk_names_what_fills_it_and_its_old_copies(site: Site, monkeypatch) -> None:
    async def measure(_path: str) -> DiskSpace:
        return DiskSpace(used_bytes=92 << 30, total_bytes=100 << 30)

    _, second, third = site.world.machines
    move_and_write(site, "blog_db")
    monkeypatch.setattr(second.daemon._ports.meters, "disk", measure)
    site.user.wait(50)
    status = read_status(site)
    assert "the disk of h2 is 92% full" in status
    assert re.search(r"It has 92GiB of other files\n +next, on h2: du -xh ", status)
    assert re.search(r"Old copies on h2:\n +blog_data: 0B, left .* ago", status)
    with monkeypatch.context() as patch:  # the old copy may be the last that can be read
        damage = Fault(kind=FaultKind.POOL_SCRUB, count=1)
        patch.setattr(third.daemon.node._faults, "_list_pool_faults", lambda: [damage])
        site.user.wait(30)
        warning = read_status(site)
        assert ("is damaged" in warning, "--old-copies" in warning) == (True, False)
    site.user.wait(30)
    run(site, next(command for command in find_commands(status) if "--old-copies" in command))
    assert "Old copies" not in read_status(site)
    assert NEW_ROW in read(third)


def test_a_start_writes_no_entry_of_its_own(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    entries = []
    apply = store.apply

    def note(tables, index, entry):
        entries.append({type(change).__name__ for change in entry.changes})
        return apply(tables, index, entry)

    site.user.wait(5)
    monkeypatch.setattr(store, "apply", note)
    run(site, "swarmd restart")
    assert not any(PutVolume.__name__ in kinds for kinds in entries)
    write(db=mount("data"), web=mount("files"))
    run(site, UP)
    site.user.wait(70)
    with_volumes = [kinds for kinds in entries if PutVolume.__name__ in kinds]
    assert len(with_volumes) == 2
    assert all(kinds & {"PutTask", "PatchTask"} for kinds in with_volumes)


@pytest.mark.parametrize("noticed_after_s", [0, 70])
@pytest.mark.parametrize(("advice", "has_row"), [(0, True), (1, False)])
def test_a_pruned_volume_waits_for_a_restore_or_the_acceptance(
    site: Site, advice: int, has_row: bool, noticed_after_s: int
) -> None:
    second = site.swarm.second
    run(site, "swarmd volume backup blog_db")
    run(site, "swarmd stop")
    prune(second)
    site.user.wait(noticed_after_s)
    assert ("volume blog_data was removed from h2" in read_status(site)) == bool(noticed_after_s)
    assert "was removed from h2" in run(site, "swarmd start --wait-timeout 10", 1)
    assert site.find_hosts() == []
    for command in ("backup blog_db", "move blog_db h3", "export blog_db rows.tar"):
        assert "was removed from h2" in run(site, f"swarmd volume {command}", 1)
    run(site, find_commands(read_status(site))[advice])
    assert list_hosts(site) == ["h2"]
    assert (ROW in read(second)) == has_row
    assert "was removed" not in read_status(site)


def test_no_old_copy_is_deleted_before_the_current_one_was_seen(site: Site) -> None:
    _, second, third = site.world.machines
    move_and_write(site, "blog_db")
    run(site, "swarmd down")
    prune(third)
    third.engine.volume("blog_data", {})
    assert "may be the only copy" in run(site, "swarmd volume rm --old-copies", 1)
    assert "To use the old copy on h2" in run(site, f"{UP} --timeout 10s", 1)
    for command in find_commands(read_status(site))[:2]:
        run(site, command)
    assert list_hosts(site) == ["h2"]
    assert ROW in read(second)


@pytest.mark.parametrize("content", [b"\0" * 200, None])
def test_a_damaged_stamp_stops_nothing_that_runs(site: Site, content: bytes | None) -> None:
    engine = site.swarm.second.engine
    running = set(engine.containers)
    stamp = engine.stamps[PATH]
    engine.stamps[PATH] = content
    site.user.wait(70)
    assert (set(engine.containers), engine.stamps[PATH]) == (running, stamp)
    assert "Nothing is wrong" in read_status(site)


def test_a_damaged_stamp_of_an_idle_volume_has_one_remedy(site: Site) -> None:
    run(site, "swarmd stop")
    site.swarm.second.engine.stamps[PATH] = b""
    run(site, "swarmd start --wait-timeout 10", 1)
    status = read_status(site)
    assert "volume blog_data on h2 has an unreadable stamp" in status
    choose(site, status)
    assert list_hosts(site) == ["h2"]
    assert ROW in read(site.swarm.second)
    assert "Nothing is wrong" in read_status(site)


@pytest.mark.parametrize("is_given_up", [False, True])
def test_a_volume_that_stayed_behind_is_not_replaced_by_an_empty_one(
    site: Site, is_given_up: bool
) -> None:
    write(db=mount("data", "files"))
    run(site, UP)
    site.swarm.second.engine.directories[volume_path("blog_files")] += ("an upload",)
    write(db=mount("data"))
    run(site, UP)
    move_and_write(site, "blog_db")
    assert "volume blog_files is on h2" in run(site, ROLLBACK, 1)
    add = "swarmd service update -d --no-resolve-image --mount-add src=blog_files,dst=/f blog_db"
    run(site, add)
    assert list_hosts(site) == []
    move, stay, *_ = find_commands(read_status(site))
    if is_given_up:
        run(site, stay)
    else:
        assert re.search("Mount only blog_files\n +Then, to bring that to h3", read_status(site))
        run(site, "swarmd service update -d --no-resolve-image --mount-rm /data blog_db")
        assert list_hosts(site) == ["h2"]
        run(site, move)
        write(db=mount("data", "files"))
        run(site, UP)
    assert list_hosts(site) == ["h3"]
    assert NEW_ROW in read(site.swarm.third)
    assert ("an upload" in read(site.swarm.third, "blog_files")) != is_given_up


def test_a_rollback_to_a_volume_that_stayed_behind_needs_one_move(site: Site) -> None:
    write(db=mount("data", "files"))
    run(site, UP)
    site.swarm.second.engine.directories[volume_path("blog_files")] += ("an upload",)
    write(db=mount("data"))
    run(site, UP)
    move_and_write(site, "blog_db")
    (move,) = find_commands(run(site, ROLLBACK, 1))
    run(site, move)
    run(site, ROLLBACK)
    assert list_hosts(site) == ["h2"]
    assert NEW_ROW in read(site.swarm.second)
    assert "an upload" in read(site.swarm.second, "blog_files")


def test_a_new_name_waits_for_the_restore_that_the_former_one_awaits(site: Site) -> None:
    run(site, "swarmd volume backup blog_db")
    run(site, "swarmd down")
    site.lose(site.swarm.second)
    run(site, "swarmd node rm --force h2")
    owned = f"volume-label={NAMESPACE_LABEL}=blog"
    run(site, f"{CREATE},{owned} --name blog_pg --sticky -l {NAMESPACE_LABEL}=blog busybox")
    assert list_hosts(site) == []
    site.user.follow(site.swarm.first, run(site, "swarmd service ps --no-trunc blog_pg"))
    assert list_hosts(site) == ["h3"]


def test_a_name_that_lost_its_home_finds_the_data_that_another_has_restored(site: Site) -> None:
    owned = f"volume-label={NAMESPACE_LABEL}=blog"
    create = f"{CREATE},{owned} --name blog_pg --sticky -l {NAMESPACE_LABEL}=blog busybox"
    run(site, "swarmd volume backup blog_db")
    run(site, "swarmd service scale -d blog_db=0")
    run(site, create)
    run(site, "swarmd service rm blog_pg")
    site.lose(site.swarm.second)
    run(site, "swarmd node rm --force h2")
    assert "swarmd.home.blog_pg.1" in site.swarm.first.daemon.view().losses()
    run(site, "swarmd volume restore blog_db.1")
    run(site, create)
    assert list_hosts(site) == ["h3"]
    assert ROW in read(site.swarm.third)
    assert not site.swarm.first.daemon.view().losses()


def test_the_stamps_tell_a_restored_swarm_where_the_data_went(site: Site) -> None:
    file = site.back_up_swarm(site.swarm.first)
    move_and_write(site, "blog_db")
    site.user.wait(2)
    forget_homes(site)
    site.erase_state(site.swarm.first)
    run(site, f"swarmd restore {file}")
    site.start(site.swarm.second)
    assert list_hosts(site) == []
    assert "on h2 is old" in read_status(site)
    site.start(site.swarm.third)
    site.user.wait(30)
    assert list_hosts(site) == ["h3"]
    assert NEW_ROW in read(site.swarm.third)


def test_two_copies_that_both_took_writes_need_a_person(site: Site) -> None:
    first, second, _ = site.world.machines
    run(site, "swarmd volume backup blog_db")
    file = site.back_up_swarm(first)
    site.lose(second)
    run(site, "swarmd volume restore --lost")
    forget_homes(site)
    site.erase_state(first)
    run(site, f"swarmd restore {file}")
    site.start(site.swarm.third)
    site.user.wait(20)
    site.start(second)
    assert list_hosts(site) == []
    assert "Would remove" not in run(site, "swarmd volume rm --old-copies --dry-run", 1)
    status = read_status(site)
    assert "h3 says that it has newer data of blog_db.1 than h2" in status
    choose(site, status)
    assert list_hosts(site) == ["h3"]


@pytest.mark.parametrize("is_swapped", [False, True])
def test_status_names_a_home_label_that_leads_to_an_old_copy(site: Site, is_swapped: bool) -> None:
    """A tool writes the labels from before a move again."""
    move_and_write(site, "blog_db")
    label = "swarmd.home.blog_db.1"
    run(site, f"swarmd node update --label-add {label}=yes h2")
    if is_swapped:
        run(site, f"swarmd node update --label-rm {label} h3")
    status = read_status(site)
    assert "blog_db.1 may start on h2, without its current data" in status
    choose(site, status)
    assert "Nothing is wrong" in read_status(site)
    run(site, "swarmd restart")
    assert list_hosts(site) == ["h3"]
    assert NEW_ROW in read(site.swarm.third)


@pytest.mark.parametrize("chosen", ["h2", "h3"])
def test_a_removed_home_leaves_the_choice_between_two_rivals_to_a_person(
    site: Site, chosen: str
) -> None:
    """The home joins again as a new node, and h3 has a clone of its disk that was written to."""
    first, second, third = site.world.machines
    former = second.node_id
    stamp = parse_stamp("blog_data", second.engine.stamps[PATH]).stamp
    third.engine.volume("blog_data", {})
    third.engine.directories[PATH] = second.engine.directories[PATH]
    third.engine.stamps[PATH] = encode_stamp(replace(stamp, generation=stamp.generation + 1))
    site.stop(second, power=True)
    site.erase_state(second)
    site.join(second, first, "worker")
    site.user.wait(70)
    run(site, f"swarmd node rm {former}")
    site.user.wait(30)
    assert list_hosts(site) == []
    status = read_status(site)
    assert "h2 and h3 each have a copy of blog_db.1" in status
    run(site, next(command for command in find_commands(status) if command.endswith(chosen)))
    assert list_hosts(site) == [chosen]
    assert ROW in read(second)


def test_a_restored_mark_does_not_hide_the_copy_that_has_become_current_since(site: Site) -> None:
    """The backup is of a removed project, and has the copy on h2 as an old one."""
    first, second, _ = site.world.machines
    move_and_write(site, "blog_db")
    run(site, "swarmd down")
    file = site.back_up_swarm(first)
    run(site, UP)
    run(site, "swarmd volume move blog_db h2")
    site.erase_state(first)
    run(site, f"swarmd restore {file}")
    site.user.wait(70)
    assert "old-copy" not in run(site, "swarmd node inspect h2")
    run(site, UP)
    site.user.wait(20)
    assert list_hosts(site) == ["h2"]
    assert NEW_ROW in read(second)


def test_a_host_without_its_state_directory_gets_its_slot_back(site: Site) -> None:
    first, second, _ = site.world.machines
    former = second.node_id
    site.stop(second, power=True)
    site.erase_state(second)
    site.join(second, first, "worker")
    site.wait_until_down(first, former)
    run(site, f"swarmd node rm {former}")
    assert list_hosts(site) == ["h2"]
    assert ROW in read(second)


def test_a_host_forgets_no_current_home() -> None:
    known = {"swarmd.home.db.1": HomeChange(is_home=True, at=1)}
    later = {f"swarmd.home.pr{n}.1": HomeChange(is_home=False, at=2) for n in range(MOST_CHANGES)}
    assert "swarmd.home.db.1" in merged(known, later)


def test_old_facts_that_contradict_each_other_make_neither_copy_old(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    """0.4.0 rolled a rename back onto the old copy, and erased its label."""
    run(site, "swarmd down --volumes")
    with monkeypatch.context() as patch:
        for name in ("follow_data", "expect_copies"):  # No volume gets a record.
            patch.setattr(f"swarmd.dispatcher.control.passes.{name}", lambda *_: ())
        patch.setattr("swarmd.volumes.stamps.switches._list_tracked_volumes", lambda *_: [])
        run(site, "swarmd node update --label-add swarmd.home.blog_db.1=yes h2")
        run(site, UP)
        rename(site, "db", pg=mount("data"))
        move_and_write(site, "blog_pg")
        run(site, "swarmd node update --label-rm swarmd.old-copy.blog_data h2")
        run(site, ROLLBACK)
    site.stop(site.swarm.first)  # for its upgrade
    site.start(site.swarm.first)
    assert list_hosts(site) == ["h2"]
    assert "h3 says that it has newer data of blog_db.1 than h2" in read_status(site)
    run(site, "swarmd volume rm --old-copies")
    assert NEW_ROW in read(site.swarm.third)
    choose(site, read_status(site))
    assert list_hosts(site) == ["h3"]


def test_another_stack_needs_external_to_write_to_a_volume(site: Site) -> None:
    project = site.folder / "compose.yaml"
    own = project.read_text()
    project.write_text(own.replace('"data": {}', '"data": {"name": "blog_data"}'))
    refusal = run(site, f"{UP} -p pr-1 --ttl 1h", 1)
    assert "volume blog_data has the data of another stack" in refusal
    assert run(site, "swarmd service ls --format {{.Name}}") == "blog_db\n"
    project.write_text(own.replace('"data": {}', '"data": {"name": "blog_data", "external": true}'))
    run(site, f"{UP} -p tools")
    assert list_hosts(site) == ["h2"]


def test_a_database_gets_no_second_server(site: Site) -> None:
    write(db=POSTGRES)
    run(site, UP)
    for command in (
        "swarmd service scale blog_db=2",
        f"{UP} --scale db=2 --dry-run",
        f"{UP} --scale db=2",
    ):
        assert "2 servers on volume blog_data would damage it" in run(site, command, 1)
    run(site, "swarmd run -d --pull never --name dump db pg_dump")
    twin = "--sticky -l swarmd.shared-home=blog_db --mount src=blog_data,dst=/var/lib/postgresql"
    run(site, f"swarmd service create -d --no-resolve-image --name blog_twin {twin} postgres:16")
    site.user.wait(10)
    containers = site.swarm.second.engine.containers.values()
    running = sorted(c.name.partition(".")[0] for c in containers if c.status == "running")
    assert running == ["blog_db", "blog_dump"]
    assert "stop another stack's server" in run(site, "swarmd service explain blog_twin")


def test_a_report_of_a_stranger_moves_and_stops_nothing(site: Site) -> None:
    _, second, third = site.world.machines
    stamp = parse_stamp("blog_data", second.engine.stamps[PATH]).stamp
    third.engine.volume("blog_data", {})
    third.engine.stamps[PATH] = encode_stamp(replace(stamp, id="other", generation=1 << 61))
    site.user.wait(70)
    run(site, "swarmd restart")
    assert list_hosts(site) == ["h2"]
    assert "Nothing is wrong" in read_status(site)


def is_quiet(site: Site) -> bool:
    """Whether the leader has stopped writing."""
    view = site.swarm.first.daemon.view
    site.user.wait(20)
    index = view().index
    site.user.wait(20)
    return view().index == index


def test_a_new_swarm_prefers_no_copy_of_a_host_that_was_off_in_a_failover(site: Site) -> None:
    first, second, third = site.world.machines
    run(site, "swarmd volume backup blog_db")
    site.lose(second)
    run(site, "swarmd volume restore --lost")
    run(site, "swarmd down")
    for host in (third, first, second):
        site.erase_state(host)
    run(site, f"swarmd swarm init --advertise-addr {first.host.address}")
    for host in (third, second):
        site.join(host, first, "worker")
        site.user.wait(5)
    run(site, f"{CREATE} --name blog_db --sticky busybox")
    assert list_hosts(site) == []
    status = read_status(site)
    assert "h2 has an earlier copy of blog_db.1" in status
    choose(site, status)
    assert list_hosts(site) == ["h3"]


def test_slots_that_shared_a_volume_part_when_one_moves_after_a_death(site: Site) -> None:
    second = site.swarm.second
    run(site, "swarmd node update --label-add swarmd.home.cache.1=yes h2")
    run(site, f"{CREATE} --name cache --sticky --move-after 30s busybox")
    site.user.wait(10)
    site.lose(second)
    site.user.wait(60)
    assert [c.name.partition(".")[0] for c in site.swarm.third.engine.containers.values()] == [
        "cache"
    ]
    site.start(second)
    assert is_quiet(site)
    assert list_hosts(site) == ["h2", "h3"]
    assert ROW in read(second)


def test_many_slots_on_one_volume_leave_the_leader_in_peace(site: Site) -> None:
    run(site, f"{CREATE} --name many --sticky --replicas 17 --constraint node.hostname==h2 busybox")
    assert is_quiet(site)


def test_a_second_home_does_not_make_a_slot_spin_on_its_missing_volume(site: Site) -> None:
    run(site, "swarmd stop")
    prune(site.swarm.second)
    run(site, "swarmd start --wait-timeout 10", 1)
    run(site, "swarmd node update --label-add swarmd.home.blog_db.1=yes h3")
    assert is_quiet(site)


def test_the_label_of_a_removed_old_copy_asks_for_nothing(site: Site) -> None:
    rename(site, "db", pg=mount("data"))
    move_and_write(site, "blog_pg")
    site.user.wait(5)
    prune(site.swarm.second)
    run(site, "swarmd node update --label-rm swarmd.old-copy.blog_data h2")
    site.user.wait(5)
    run(site, ROLLBACK)
    assert list_hosts(site) == ["h3"]


def test_a_sharer_that_only_reads_leads_the_home_to_the_data(site: Site) -> None:
    move_and_write(site, "blog_db")
    run(site, "swarmd down")
    labels = f"--sticky -l {NAMESPACE_LABEL}=blog -l {SHARED_HOME}=blog_pg"
    owned = f"volume-label={NAMESPACE_LABEL}=blog"
    run(site, f"{CREATE},{owned} --name blog_pg --replicas 0 {labels} busybox")
    run(site, f"{CREATE},{owned},readonly --name blog_reader {labels} busybox")
    run(site, "swarmd service scale -d blog_pg=1")
    assert list_hosts(site) == ["h3"]


def test_a_former_home_cannot_hold_a_slot_up(site: Site) -> None:
    second = site.swarm.second
    move_and_write(site, "blog_db")
    site.user.wait(5)
    stamp = parse_stamp("blog_data", site.swarm.third.engine.stamps[PATH]).stamp
    second.engine.stamps[PATH] = encode_stamp(replace(stamp, generation=stamp.generation + 1))
    site.user.wait(70)
    run(site, "swarmd restart")
    assert list_hosts(site) == ["h3"]
    assert "may be the only copy" in run(site, "swarmd volume rm --old-copies", 1)
