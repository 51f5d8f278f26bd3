"""Each recorded swarm comes up whole after all its hosts are upgraded at once.

The leader's decisions are made on the recorded state, in the order in which a leader makes them.
`tests/unit/manager/test_old_nodes.py` has whole daemons, and `tests/real/upgrade/test_upgrade_at_once.py`
has the releases' own code and containers.
"""

import pytest
from msgspec.structs import replace

from swarmd.dispatcher.control.passes import DirtySet, control
from swarmd.dispatcher.control.roles import raise_level
from swarmd.dispatcher.nodes import registered
from swarmd.manager.old_nodes import list_awaited, raise_to_oldest
from swarmd.model.assignment import SessionRequest
from swarmd.model.features import OLDEST_LEVEL
from swarmd.model.ids import RequestID, Version
from swarmd.model.node import NodeState
from swarmd.store.apply import apply, restore, snapshot
from swarmd.store.entry import FEATURE_LEVEL, PutCluster, PutNode, decode
from swarmd.store.sequencer import Write, sequence
from swarmd.store.tables import Tables
from tests.real.versions import FIXTURES, STATE
from tests.unit.daemon.helpers.earlier_state import identity_on, open_recording
from tests.unit.store.records import command

SWARMS = sorted(archive.parent for archive in FIXTURES.rglob(STATE))
MOST_ROUNDS = 10


class Upgraded:
    """A leader of today on a recorded state, and a follower that has only its log."""

    def __init__(self, recording):
        self.own_id = identity_on(recording.disks["manager"]).node_id
        self.tables = Tables.of(recording.view)
        self.follower = restore(snapshot(recording.view))
        self.entries = []

    def write(self, decide):
        """Return whether the write has changed anything."""
        write = Write(request_id=RequestID(""), principal="test", decide=decide)
        (decided,) = sequence(self.tables, [write], proposer=self.own_id, now=self.tables.time + 1)
        assert decided.refused is None
        if decided.entry:
            index = Version(self.tables.index + 1)
            apply(self.tables, index, decided.entry)
            apply(self.follower, index, *decode(command(decided.entry)))
            self.entries.append(decided.entry)
        return decided.entry is not None

    def settle(self):
        def decide(view, now):
            dirty = DirtySet(services=tuple(view.services()), has_nodes=True, starts_runs=False)
            return control(view, dirty, now).changes

        assert not all(self.write(decide) for _ in range(MOST_ROUNDS))

    def bring_back(self, node):
        """The node opens a session, and enlists if it is a manager."""
        description = replace(node.description, feature_level=FEATURE_LEVEL)
        request = SessionRequest(description=description)
        self.write(lambda view, now: registered(view, node.id, request, node.status.addr, now))
        if node.member:
            member = replace(node.member, feature_level=FEATURE_LEVEL)
            self.write(lambda view, _: [PutNode(record=replace(view.node(node.id), member=member))])

    def raise_level(self):
        level = raise_level(self.tables).level
        self.write(lambda view, _: [PutCluster(record=replace(view.cluster, feature_level=level))])

    def list_tasks(self):
        """The tasks that run or are going to, and what each is to do."""
        return {
            (task.id, task.node_id, task.desired_state)
            for service_id in self.tables.services()
            for task in self.tables.tasks_of(service_id).values()
            if not task.is_terminal
        }


@pytest.mark.parametrize("folder", SWARMS, ids=lambda folder: str(folder.relative_to(FIXTURES)))
def test_the_level_rises_and_no_task_is_touched(folder, tmp_path_factory):
    with open_recording(folder, tmp_path_factory) as recording:
        swarm = Upgraded(recording)
    tasks = swarm.list_tasks()
    ready = [node for node in swarm.tables.nodes().values() if node.status.state is NodeState.READY]
    is_old = swarm.tables.cluster.feature_level < OLDEST_LEVEL
    others = {node.id for node in ready} - {swarm.own_id}
    awaited = {node.id for node in list_awaited(swarm.tables, swarm.own_id, {})}
    assert awaited == (others if is_old else set())
    assert not list_awaited(swarm.tables, swarm.own_id, dict.fromkeys(others, FEATURE_LEVEL))

    assert swarm.write(raise_to_oldest) is is_old
    swarm.settle()  # The records still have the old descriptions.
    for node in ready:
        swarm.bring_back(node)
        swarm.settle()
    swarm.raise_level()
    swarm.settle()

    assert swarm.tables.cluster.feature_level == FEATURE_LEVEL
    assert tasks
    assert swarm.list_tasks() == tasks
    assert all(entry.feature_level >= OLDEST_LEVEL for entry in swarm.entries[1:])
    assert list(snapshot(swarm.follower)) == list(snapshot(swarm.tables))
