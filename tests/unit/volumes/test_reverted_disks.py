"""A home whose disk was reverted never overwrites its mirror, and nothing else looks like one."""

import copy
import json
from collections.abc import Callable

import pytest

from swarmd.model.storage.operation import Phase
from swarmd.model.storage.pool import PARTIAL_SUFFIX
from swarmd.sim.fakes.engine_state import POOL_PATH
from swarmd.sim.world import Machine
from tests.advice import find_commands
from tests.unit.volumes.helpers.mirrors import LABELS, MirrorStory, given
from tests.unit.volumes.helpers.mirrors import story as story
from tests.unit.volumes.story import UPDATE

pytestmark = pytest.mark.slow

TITLE = "db.1 has older data than its mirror"
CHOICES = ["swarmd volume restore --mirror db.1", "swarmd volume accept-loss db.1"]
NO_FAILOVER = {"swarmd.mirror": "10s"}


def take_image(story: MirrorStory, *machines: Machine) -> Callable[[], None]:
    """Snapshot these virtual machines.  Returns what reverts and boots them."""
    images = [
        copy.deepcopy((m.host.disk.files, m.engine.directories, m.engine.links, m.engine.volumes))
        for m in machines
    ]

    def revert() -> None:
        # The simulation's own checks take a disk that goes back for a fault of swarmd.
        story.world.on_act = lambda *_: None
        story.world.on_newer.clear()
        for machine, image in zip(machines, images, strict=True):
            story.world.kill(machine, power=True)
            engine = machine.engine
            machine.host.disk.files, engine.directories, engine.links, engine.volumes = image
            story.scene.swarm.loop.call_soon(story.world.revive, machine)
        story.user.wait(1)

    return revert


def lose_a_row(story: MirrorStory, *machines: Machine) -> Callable[[], None]:
    """Returns what takes the row "paid" from these hosts, after the mirror has got it."""
    story.user.wait(30)
    target = find_target(story)
    story.write("early")
    story.await_copy(target)
    revert = take_image(story, *machines)
    story.write("paid")
    story.await_copy(target)
    return revert


def find_target(story: MirrorStory) -> Machine:
    return next(m for m in story.world.machines if m.node_id == story.mirror.target)


def has_row(machine: Machine, row: str) -> bool:
    return any(row in rows for rows in machine.engine.directories.values())


def read_conflict(story: MirrorStory) -> str:
    problems = json.loads(story.run("swarmd status --json"))
    problems = problems["Problems"] if isinstance(problems, dict) else problems
    (problem,) = (problem for problem in problems if problem["Title"] == TITLE)
    assert problem["Severity"] == "critical"
    return problem["Cause"]


def check_calm(story: MirrorStory) -> None:
    """The mirror copies a new row, and nothing is wrong."""
    story.await_hosts()
    story.write(row := f"row of {story.world.loop.now}")
    story.user.wait(60)
    assert sum(has_row(machine, row) for machine in story.world.machines) == 2
    assert story.read_problems() == ""


@pytest.mark.parametrize("choice", CHOICES)
def test_both_copies_stay_until_one_is_chosen(story: MirrorStory, choice: str) -> None:
    lose_a_row(story, story.home)()
    story.user.wait(60)
    for machine in story.world.machines:
        story.world.kill(machine, power=True)
        story.revive(machine)
    story.user.wait(120)
    assert not story.scene.hosts(), "no task has started on the old data"
    cause = read_conflict(story)
    assert ("h2" in cause, "h3" in cause, find_commands(cause)) == (True, True, CHOICES)
    assert "has writes that the home lacks" in story.run("swarmd volume ps")
    for command in ("swarmd volume backup db", "swarmd volume move db.1 h3"):
        assert CHOICES[0] in story.user.refused(story.scene.managers[0], command)

    story.run(choice)
    (host,) = story.await_hosts()
    check_calm(story)
    if choice == CHOICES[0]:
        assert (host, "paid" in story.scene.writes(host)) == (story.other, True)
        assert "early" in story.scene.writes(story.home)
        story.user.refused(story.scene.managers[0], "swarmd volume rm --node h2 data-1")
    else:
        assert (host, "paid" in story.scene.writes(host)) == (story.home, False)
        assert ["paid" in rows for rows in story.read_old_copies(story.other)] == [True]


@given(labels=LABELS | {"swarmd.backup": "* * * * *", "swarmd.failover-max-loss": "2h"})
def test_nothing_is_saved_or_fails_over_during_a_conflict(story: MirrorStory) -> None:
    lose_a_row(story, story.home)()
    story.user.wait(20)
    backups = story.run("swarmd volume backups db")
    story.user.wait(150)
    assert story.run("swarmd volume backups db") == backups
    story.world.kill(story.home, power=True)
    story.user.wait(400)
    assert not story.scene.hosts()
    assert "still waits for its node" in story.user.refused(story.scene.managers[0], CHOICES[1])
    story.run(CHOICES[0])
    assert "paid" in story.scene.writes(story.await_hosts()[0])


def test_a_fail_over_takes_no_last_round_from_a_reverted_home(story: MirrorStory) -> None:
    story.await_copy(story.other)
    image = dict(story.home.engine.directories)
    story.write("paid")
    story.await_copy(story.other)
    manager = story.scene.managers[0]
    story.world.fabric.cut = {(story.home.name, manager.name), (manager.name, story.home.name)}
    story.home.engine.directories = image  # with its memory, so swarmd runs on
    story.home.undisturbed_since = float("inf")
    story.user.wait(120)
    assert "paid" in story.scene.writes(story.other)


@given(labels=NO_FAILOVER)
@pytest.mark.parametrize("choice", CHOICES)
def test_the_manager_is_reverted_with_the_home(story: MirrorStory, choice: str) -> None:
    lose_a_row(story, story.home, *story.scene.managers)()
    story.user.wait(240)
    assert find_commands(read_conflict(story)) == CHOICES
    story.run(choice)
    check_calm(story)
    assert has_row(story.other, "paid")
    assert ("paid" in story.scene.writes(story.await_hosts()[0])) == (choice == CHOICES[0])


@given(spares=1, labels=NO_FAILOVER)
@pytest.mark.parametrize("with_manager", [False, True])
def test_a_mirror_that_is_off_meanwhile_keeps_its_rows(
    story: MirrorStory, with_manager: bool
) -> None:
    revert = lose_a_row(story, story.home, *story.scene.managers[: int(with_manager)])
    target = find_target(story)
    story.world.kill(target, power=True)
    revert()
    story.user.wait(300)
    if not with_manager:
        assert target.name in read_conflict(story)
        story.run(CHOICES[1])
    story.user.wait(60)
    story.revive(target)
    check_calm(story)
    assert ["paid" in rows for rows in story.read_old_copies(target)] == [True]


@pytest.mark.parametrize(
    "command",
    [
        f"{UPDATE} --label-rm swarmd.mirror --label-rm swarmd.failover-max-loss db",
        "swarmd service scale -d db=0",
        "swarmd service rm db",
    ],
)
def test_no_change_of_the_service_decides(story: MirrorStory, command: str) -> None:
    lose_a_row(story, story.home)()
    story.user.wait(30)
    story.run(command)
    story.user.wait(60)
    story.run(find_commands(read_conflict(story))[1])
    story.user.wait(60)
    assert story.read_problems() == ""
    assert ["paid" in rows for rows in story.read_old_copies(story.other)] == [True]


def test_a_backup_that_is_restored_ends_the_conflict_too(story: MirrorStory) -> None:
    story.back_up()
    lose_a_row(story, story.home)()
    story.user.wait(30)
    story.run("swarmd volume restore db.1")
    check_calm(story)
    assert ["paid" in rows for rows in story.read_old_copies(story.other)] == [True]


def test_an_older_mirror_names_no_snapshot_and_is_not_overwritten(
    story: MirrorStory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("swarmd.volumes.mirrors.plan.parse_snapshot", lambda _: None)
    lose_a_row(story, story.home)()
    story.user.wait(60)
    assert story.mirror.copy.snapshot == ""
    story.run(find_commands(read_conflict(story))[0])
    assert "paid" in story.scene.writes(story.await_hosts()[0])


def test_a_reverted_mirror_only_catches_up(story: MirrorStory) -> None:
    lose_a_row(story, story.other)()
    check_calm(story)
    assert has_row(story.other, "paid")
    assert not story.read_old_copies(story.other)


@given(labels=NO_FAILOVER)
def test_a_state_from_before_the_end_of_a_mirror_raises_no_conflict(story: MirrorStory) -> None:
    revert = lose_a_row(story, *story.scene.managers)
    story.run(f"{UPDATE} --label-rm swarmd.mirror db")
    story.user.wait(30)
    assert not story.list_pool(story.home, "snapshots")
    revert()
    story.user.wait(240)
    check_calm(story)


def test_a_power_cut_that_takes_back_a_snapshots_name_is_no_conflict(story: MirrorStory) -> None:
    lose_a_row(story)
    story.world.kill(story.home, power=True)
    last = f"{POOL_PATH}/snapshots/db.1/{story.mirror.copy.snapshot}"
    directories = story.home.engine.directories
    for path in [path for path in directories if path.startswith(last)]:
        directories[path.replace(last, last + PARTIAL_SUFFIX)] = directories.pop(path)
    story.revive(story.home)
    check_calm(story)


@given(spares=1)
def test_ordinary_life_raises_no_conflict(story: MirrorStory) -> None:
    conflicts = []
    story.world.on_newer.append(
        lambda _, view, __: conflicts.extend(m for m in view.mirrors().values() if m.has_conflict)
    )
    story.user.wait(30)
    story.back_up()
    for command in (
        "swarmd volume move db.1 h3",
        "swarmd volume move db.1 h4",
        "swarmd volume restore db.1",
        "swarmd volume restore --mirror db.1",
        f"{UPDATE} --label-rm swarmd.mirror --label-rm swarmd.failover-max-loss db",
        f"{UPDATE} --mirror 10s --failover-max-loss 1m db",
    ):
        story.run(command)
        story.user.wait(30)
        story.write("row")
        story.user.wait(15)
    for find_victim in (find_target, lambda story: story.await_hosts()[0]):
        victim = find_victim(story)
        story.lose(victim)
        story.user.wait(150)
        story.revive(victim)
    assert story.scene.last("restore").phase is Phase.DONE
    assert conflicts == []


def test_the_mirrors_node_does_not_decide_a_conflict_by_leaving(story: MirrorStory) -> None:
    lose_a_row(story, story.home)()
    story.user.wait(60)
    assert find_commands(story.user.refused(story.other, "swarmd swarm leave")) == CHOICES
    story.world.kill(story.other, power=True)
    story.user.wait(30)
    refusal = story.user.refused(story.scene.managers[0], "swarmd node rm h3")
    assert find_commands(refusal) == [*CHOICES, "swarmd node rm --force h3"]
    assert read_conflict(story)
    assert story.scene.hosts() == []


def test_an_earlier_loss_does_not_advise_the_command_that_chooses_a_disk(story: MirrorStory):
    story.await_copy(story.other)
    story.lose(story.home)
    story.check_runs_on(story.other)
    story.revive(story.home)
    assert "but deletes nothing" in story.read_problems()
    lose_a_row(story, story.other)()
    story.user.wait(60)
    assert read_conflict(story)
    (earlier,) = (line for line in story.read_problems().splitlines() if "has failed over" in line)
    assert find_commands(earlier) == []
