"""Advice about a node's state directory keeps the quorum, and the database on its data."""

import copy
import re

import pytest

from swarmd.cli.commands.backup import read_backup
from swarmd.errors import StateError
from swarmd.health.doctor import swarm_findings
from swarmd.health.doctor.facts import Reach
from swarmd.lib.tasks import leaves
from swarmd.sim.workloads.client import answer
from swarmd.sim.world import Machine
from swarmd.store import apply
from swarmd.wire.backup import State
from swarmd.wire.packed import unpack
from tests.advice import find_commands
from tests.unit.advice.conftest import Site
from tests.unit.health.doctor.helpers.findings import node as examined_node

pytestmark = pytest.mark.slow


def damage(site: Site, machine: Machine, name: str) -> str:
    """Spoil a file, and return the message with which the daemon refuses to start."""
    site.stop(machine)
    machine.host.disk.files[name].seen[:] = b"1"
    daemon = site.world.begin(machine)

    async def run() -> str:
        with pytest.raises((StateError, ExceptionGroup)) as caught:
            await site.world._run(machine, daemon)
        return str(leaves(caught.value)[0])

    text = site.swarm.loop.run_until_complete(answer(machine, run()))
    site.stop(machine)
    return text


def move_files(site: Site, machine: Machine, text: str) -> None:
    (names,) = re.findall(r"[Mm]ove only (\S+), (\S+) and (\S+) out of the state directory", text)
    files = machine.host.disk.files
    assert set(names) <= {name.partition("/")[0] for name in files} | {"raft"}
    for name in [name for name in files if name.partition("/")[0] in names]:
        del files[name]
    site.start(machine)


@pytest.mark.parametrize(("managers", "name"), [(1, "node.json"), (2, "raft/id"), (3, "raft/id")])
def test_a_damaged_node_joins_again_with_its_data(site: Site, managers: int, name: str) -> None:
    first, second, _ = site.form(managers)
    if managers == 3:
        site.back_up_volume()  # which is older than the host's data, and must not be waited for
    old = second.node_id
    text = damage(site, second, name)
    commands = find_commands(text, ID=old) if name == "node.json" else find_commands(text)
    first_command, join, remove = commands[3:6] if managers == 2 else commands[:3]
    move_files(site, second, text)
    site.user.ok(first, f"{first_command} --yes" if managers == 2 else first_command)
    site.join_as_advised(second, first, join)
    site.wait_until_down(first, old)
    site.user.ok(first, remove)
    site.check(first, managers)


def test_the_only_manager_is_damaged_and_restored(site: Site) -> None:
    first, _, _ = site.form(managers=1)
    file = site.back_up_swarm(first)
    text = damage(site, first, "raft/id")
    move_files(site, first, text)
    restore = find_commands(text, FILE=file)[-1]
    assert find_commands(site.user.refused(first, "swarmd recover"), FILE=file) == [restore]
    site.user.follow(first, site.user.ok(first, restore), NODE="h3")
    site.check(first, managers=2)


def test_a_backup_is_restored_on_a_worker_that_keeps_its_containers(site: Site) -> None:
    first, second, _ = site.form(managers=1)
    file = site.back_up_swarm(first)
    containers = set(second.engine.containers)
    site.stop(first, power=True)
    (restore,) = find_commands(site.user.refused(second, "swarmd recover"), FILE=file)
    text = site.user.refused(second, restore)
    site.stop(second)
    move_files(site, second, text)
    site.user.ok(second, restore)
    site.check(second, managers=1)
    assert set(second.engine.containers) == containers


def test_a_clone_becomes_a_node_of_its_own(site: Site, caplog: pytest.LogCaptureFixture) -> None:
    first, second, clone = site.world.machines
    site.join(second, first, "worker")
    node_id = second.node_id
    site.stop(clone)
    clone.host.disk.files = copy.deepcopy(second.host.disk.files)
    site.start(clone)
    advice = "On the clone, stop swarmd, move its state directory away, and start swarmd"
    site.user.wait_until(lambda: advice in caplog.text)
    (join,) = set(find_commands(caplog.text))
    site.erase_state(clone)
    site.join_as_advised(clone, first, join)
    site.user.wait(15)
    assert site.swarm.node(second).id == node_id != site.swarm.node(clone).id
    assert all(node.is_ready for node in site.swarm.nodes())


def test_a_manager_with_another_root_saves_its_swarm_before_it_leaves(site: Site) -> None:
    first, second, _ = site.form(managers=2)
    file = site.back_up_swarm(first)
    old = second.node_id
    site.user.ok(first, "swarmd swarm ca --rotate --detach")
    site.user.wait(30)
    site.user.ok(first, "swarmd secret create later -", typed="secret")
    site.user.wait(1)
    site.erase_state(first)
    site.user.ok(first, f"swarmd restore {file}")
    reach = Reach(node_id=old, port_error="certificate signature failure")
    (finding,) = swarm_findings.findings([examined_node("h1", reach)])
    save, leave, join = find_commands(finding.text, FILE=file)
    site.user.ok(second, save)
    site.user.ok(second, leave)
    saved = unpack(read_backup(site.folder / "backup", f"{site.folder}/passphrase"), State)
    assert [secret.spec.name for secret in apply.restore(saved.slices).secrets().values()] == [
        "later"
    ]
    site.join_as_advised(second, first, join)
    site.wait_until_down(first, old)
    site.user.ok(first, f"swarmd node rm {old}")
    site.check(first, managers=1)
