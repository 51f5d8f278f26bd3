"""A slot's host is lost, and its user follows the printed advice word for word."""

import re
from collections.abc import Callable, Iterator

import pytest

from swarmd.api.extensions.doctor import down
from swarmd.client.http import Client
from swarmd.model.node import NodeState, Role
from swarmd.sim.world import Machine
from tests.advice import Terminal, find_commands, terminal
from tests.unit.volumes.scene import DUMPS, Scene

RESTORE = "swarmd volume restore --lost"
ANYWHERE = "swarmd service update -d --no-resolve-image --constraint-rm node.role==worker db"


class Story:
    """The slot has moved from h2, which keeps an old copy, to h3.  It may not run on h1."""

    def __init__(self, scene: Scene, user: Terminal) -> None:
        self.scene = scene
        self.user = user
        self.manager, self.old, self.home = scene.world.machines
        self.complete = scene.swarm.loop.run_until_complete
        self.complete(scene._begin(DUMPS))
        self.run("swarmd volume move db.1 h3")

    def run(self, command: str, code: int = 0) -> str:
        ran = self.user.run(self.manager, command)
        assert ran.code == code, ran
        return ran.out + ran.err

    def follow(self, text: str) -> None:
        self.user.follow(self.manager, text)

    def lose(self, machine: Machine) -> None:
        node_id = machine.node_id
        self.scene.world.kill(machine, power=True)
        self.user.wait_until(lambda: self.scene.view.node(node_id).status.state is NodeState.DOWN)
        self.user.wait(7)

    def rejoin(self, machine: Machine) -> None:
        self.scene.swarm.loop.call_soon(self.scene.world.revive, machine)
        self.user.wait(5)
        self.user.ok(machine, "swarmd swarm leave --force")
        self.user.wait(5)
        self.complete(self.scene.swarm.join(machine, Role.WORKER))

    def await_start(self, machine: Machine) -> tuple[str, ...]:
        """The writes that the slot finds there."""
        self.complete(self.scene.runs_on(machine))
        return self.scene.writes(machine)[:-1]

    def check_waiting(self) -> None:
        self.user.wait(15)
        assert self.scene.hosts() == []

    def read_status(self) -> str:
        text = self.user.run(self.manager, "swarmd status").out.partition("Last changes")[0]
        return re.sub("(next|more): swarmd doctor", "", text)  # it examines real hosts

    def read_doctor(self) -> str:
        ((_, finding),) = down(self.scene.view, self.manager.daemon.now())
        return finding.text

    def read_explanation(self) -> str:
        return self.user.run(self.manager, "swarmd service explain db").out


@pytest.fixture
def story() -> Iterator[Story]:
    scene = Scene()
    try:
        with terminal(scene.swarm) as user:
            yield Story(scene, user)
    finally:
        scene.swarm.end()


HINTS: dict[str, Callable[[Story], str]] = {
    "status": Story.read_status,
    "doctor": Story.read_doctor,
    "explain": Story.read_explanation,
    "ps": lambda story: story.run("swarmd service ps --no-trunc db"),
    "rm": lambda story: story.run("swarmd node rm h3", 1),
    "rm --force": lambda story: story.run("swarmd node rm --force h3"),
    "status after rm": lambda story: story.run("swarmd node rm -f h3") and story.read_status(),
}


@pytest.mark.parametrize("source", HINTS)
def test_each_hint_brings_back_the_backup(story: Story, source: str) -> None:
    story.run("swarmd volume backup db")
    saved = story.scene.writes(story.home)
    story.lose(story.home)
    hint = HINTS[source](story)
    rejoining = ["swarmd swarm join-token worker"] if "rm" in source else []
    assert find_commands(hint)[: len(rejoining) + 1] == [*rejoining, RESTORE]
    assert re.search(r"backup of \S+Z" if source == "ps" else r"backup of \d+s ago", hint)
    story.check_waiting()
    story.follow(hint)
    assert set(saved) <= set(story.await_start(story.old))
    assert not story.scene.view.losses()
    story.run("swarmd volume backup db")


def test_a_slot_without_a_task_is_not_skipped_silently(story: Story) -> None:
    story.run("swarmd volume backup db")
    saved = story.scene.writes(story.home)
    story.run("swarmd service scale --detach db=0")
    story.lose(story.home)
    story.follow(story.run(RESTORE))
    story.run("swarmd service scale --detach db=1")
    assert set(saved) <= set(story.await_start(story.old))


def test_the_doctors_advice_works_for_a_manager(story: Story) -> None:
    story.run(ANYWHERE)
    story.run("swarmd node promote h2 h3")
    story.user.wait(15)
    story.run("swarmd volume backup db")
    assert re.search(f"restore db.1 .* ago.*`{RESTORE}`", story.run("swarmd whatif --down h3"))
    story.lose(story.home)
    story.follow(story.read_doctor())
    assert (len(story.scene.hosts()), len(story.scene.view.nodes())) == (1, 2)


def test_without_a_backup_each_hint_says_so_and_an_old_copy_must_be_named(story: Story) -> None:
    old = story.scene.writes(story.old)
    story.lose(story.home)
    outage, *_ = Client("unix:///simulated").list("/swarmd/problems")
    assert "db" not in outage["Cause"]  # the users of all stacks see a node's problem
    story.user.run(story.manager, "swarmd node rm --force --dry-run h3")
    for source in list(HINTS)[:-1]:
        hint = HINTS[source](story)
        assert "has no backup" in hint, source
        assert RESTORE not in hint
    story.check_waiting()
    assert "an old copy of the data of replica 1 is on 1 node" in story.read_status()
    assert "old copy" in story.run("swarmd volume ls --no-size")
    assert Client("unix:///simulated").get("/swarmd/volumes")["LostSlots"] == ["db.1"]
    story.scene.checks.forget(1)
    story.follow(story.read_explanation())
    assert story.await_start(story.old) == old
    assert "Nothing is wrong" in story.read_status()


def test_a_new_host_on_which_a_lost_slot_starts_empty_is_the_last_advice(story: Story) -> None:
    story.lose(story.home)
    story.run("swarmd node rm --force h3")
    story.user.wait(20)
    before, found, _ = story.read_status().partition(
        "Add a host that can run it (it starts there without its data)"
    )
    assert found
    assert "swarmd volume return db.1 h2" in before


def test_move_after_does_not_start_a_slot_empty_beside_its_backup(story: Story) -> None:
    story.run("swarmd volume backup db")
    saved = story.scene.writes(story.home)
    story.run(f"{ANYWHERE} --move-after 5s")
    assert "empty" not in story.run("swarmd whatif --down h3")
    story.lose(story.home)
    story.user.wait(120)
    story.check_waiting()
    story.follow(story.read_status())
    assert set(saved) <= set(story.scene.writes(*story.scene.hosts()))


def test_a_released_slot_starts_empty_says_so_and_is_not_saved(story: Story) -> None:
    story.run("swarmd volume backup db")
    saved = story.scene.writes(story.home)
    story.lose(story.home)
    story.run("swarmd node update --label-rm swarmd.home.db.1 h3")
    story.user.wait_until(lambda: bool(story.scene.view.losses()))
    story.check_waiting()
    assert find_commands(story.read_explanation())[0] == RESTORE
    story.run(ANYWHERE)
    assert story.await_start(story.manager) == ()
    summary = "db.1 has started without the data that it had on h3"
    assert f"CRITICAL  {summary}" in story.read_status()
    assert summary in story.run("swarmd volume backup db", 1)
    story.follow(story.run(RESTORE, 1))
    assert set(saved) <= set(story.await_start(story.manager))
    assert summary not in story.read_status()


def test_a_slot_with_a_backup_starts_empty_only_on_request(story: Story) -> None:
    story.run("swarmd volume backup db")
    story.lose(story.home)
    story.run(ANYWHERE)
    story.run("swarmd node rm --force h3")
    story.check_waiting()
    advice = story.run("swarmd volume accept-loss db")
    assert story.await_start(story.manager) == ()
    assert "Nothing is wrong" in story.read_status()
    story.follow(advice)


def test_a_named_old_copy_replaces_the_backup_only_on_request(story: Story) -> None:
    story.run("swarmd volume backup db")
    story.lose(story.home)
    story.run("swarmd node rm --force h3")
    story.scene.checks.forget(1)
    story.run("swarmd node update --label-add swarmd.home.db.1=yes h2")
    assert story.await_start(story.old)
    assert "has started without the data" in story.run("swarmd volume backup db", 1)
    story.run("swarmd volume backup --allow-empty db")
    assert "Nothing is wrong" in story.read_status()


def test_only_the_last_home_gets_the_slot_by_joining_again(story: Story) -> None:
    story.run("swarmd volume backup db")
    story.lose(story.home)
    story.run(f"{RESTORE} --detach")
    story.run("swarmd node rm --force h3")
    story.await_start(story.old)
    story.lose(story.old)
    newest = story.scene.writes(story.old)
    story.run("swarmd node rm --force h2")
    story.rejoin(story.home)  # it still takes itself for the home
    story.check_waiting()
    story.rejoin(story.old)
    assert story.await_start(story.old) == newest
    assert "Nothing is wrong" in story.read_status()


def test_the_simulators_invariant_notices_a_start_on_an_old_copy(
    story: Story, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("swarmd.dispatcher.scheduler.filters.old_copies", lambda *_: [])
    monkeypatch.setattr("swarmd.dispatcher.scheduler.filters.find_old_mounts", lambda *_: {})
    monkeypatch.setattr("swarmd.volumes.stamps.keeper.admits", lambda *_: True)
    story.lose(story.home)
    story.run("swarmd node rm --force h3")
    story.await_start(story.old)
    assert "the newest copy has" in story.scene.world.violations.pop()


def test_an_old_copy_is_avoided_after_a_look_at_it_and_a_rename(story: Story) -> None:
    create = "swarmd service create -d --no-resolve-image --constraint node.hostname==h2 --name"
    mark = "swarmd.old-copy.data-1"
    story.run(f"{create} look --mount source=data-1,target=/d,readonly busybox")
    story.user.wait(5)
    story.run("swarmd service rm db look")
    story.run(f"{create} renamed --mount source=data,target=/d,per=slot busybox")
    story.user.wait(15)
    explanation = story.user.run(story.manager, "swarmd service explain renamed").out
    assert "start on its old copy" in explanation
    assert mark in story.run("swarmd node inspect h2")
    story.follow(explanation)
    story.user.wait(5)
    assert mark not in story.run("swarmd node inspect h2")


@pytest.mark.parametrize("is_removed", [True, False], ids=["joins again", "was released"])
def test_a_slot_that_started_empty_returns_to_its_host(story: Story, is_removed: bool) -> None:
    if not is_removed:
        story.run("swarmd volume backup db")
    story.lose(story.home)
    story.run(ANYWHERE)
    newest = story.scene.writes(story.home)
    story.run(
        f"swarmd node {'rm --force' if is_removed else 'update --label-rm swarmd.home.db.1'} h3"
    )
    assert story.await_start(story.manager) == ()
    assert ("To join h3 to the swarm again" in story.read_status()) == is_removed
    if is_removed:
        story.rejoin(story.home)
    else:
        story.scene.swarm.loop.call_soon(story.scene.world.revive, story.home)
    story.user.wait(20)
    assert "join h3" not in story.read_status()
    assert "may be the only copy" in story.run("swarmd volume rm --old-copies", 1)
    assert story.scene.writes(story.old)

    story.scene.checks.forget(1)
    go_back, accept, *_ = find_commands(story.read_status())
    assert go_back == "swarmd volume return db.1 h3"
    story.run(go_back)
    assert "has its data: nothing was changed" in story.run(accept)
    assert story.await_start(story.home) == newest
    assert story.scene.writes(story.manager)
    story.run("swarmd volume backup db")


def test_the_way_back_to_a_drained_host_activates_it_first(story: Story) -> None:
    story.run(ANYWHERE)
    story.home.engine.copy_s = 1e6
    story.run("swarmd node update --availability drain h3")
    story.user.wait(5)
    story.run("swarmd volume cancel db")
    story.home.engine.copy_s = 0.5
    story.user.wait(20)
    newest = story.scene.writes(story.home)
    story.scene.checks.forget(1)
    story.run("swarmd node update --label-rm swarmd.home.db.1 h3")
    assert story.await_start(story.manager) == ()
    story.scene.checks.forget(1)
    for command in find_commands(story.read_status())[:2]:
        story.run(command)
    assert story.await_start(story.home) == newest


def test_a_slot_that_started_empty_is_offered_its_old_copy(story: Story) -> None:
    story.run(ANYWHERE)
    old = story.scene.writes(story.old)
    story.lose(story.home)
    assert "an old copy of db.1 was left on h2" in story.read_doctor()
    story.run("swarmd node rm --force h3")
    assert story.await_start(story.manager) == ()
    story.scene.checks.forget(1)
    story.follow(story.read_explanation())
    assert story.await_start(story.old) == old
    assert "Nothing is wrong" in story.read_status()
