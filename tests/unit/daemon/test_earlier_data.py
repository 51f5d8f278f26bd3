"""Mirrors, losses, old copies, apps and followed branches of earlier versions are opened whole."""

import json

import msgspec
import pytest

from swarmd.agent import state as agent_state
from swarmd.apps.record import Record
from swarmd.ca.crypto import X509Crypto
from swarmd.model.payload import unseal
from swarmd.ports import Volume
from swarmd.store.losses import find_mirror_copy
from swarmd.volumes.states import State, node_volumes
from swarmd.wire.times import rfc3339
from tests.real.record_data import TARGETS
from tests.real.versions import RECORDED, WITH_DATA
from tests.unit.daemon.helpers.earlier_state import changed, open_recording

FOLDERS = [folder for folder in RECORDED if (folder / WITH_DATA).exists()]
#: Their answers also depend on what the nodes report.
REPORTED = ("swarmd/volumes", "swarmd/problems", "swarmd/operations")


@pytest.fixture(scope="module", params=FOLDERS, ids=lambda folder: folder.name)
def swarm(request, tmp_path_factory):
    with open_recording(request.param / WITH_DATA, tmp_path_factory, voters=1) as opened:
        yield opened


@pytest.mark.parametrize("path", [path for path in TARGETS if path not in REPORTED])
async def test_the_api_gives_the_recorded_answer(swarm, path):
    assert swarm.said[path]
    assert changed(swarm.said[path], await swarm.get(path)) == []


async def test_the_mirror_has_its_node_and_its_copy(swarm):
    then = swarm.said["swarmd/operations"]
    now = await swarm.get("swarmd/operations")
    assert changed(then["Operations"], now["Operations"]) == []
    (recorded,) = then["Mirrors"]
    (mirror,) = now["Mirrors"]
    assert (mirror["Slot"], mirror["Node"]) == ("db.1", recorded["Node"])
    assert find_mirror_copy(swarm.view, ("db", 1))


async def test_the_lost_writes_are_still_a_problem(swarm):
    def find(problems):
        (found,) = (problem for problem in problems if problem["Key"].startswith("lost-writes/"))
        return found["Key"], found["Title"]

    key, title = find(await swarm.get("swarmd/problems"))
    assert (key, title) == find(swarm.said["swarmd/problems"])
    (failover,) = swarm.view.failovers().values()
    (writes,) = failover.lost_writes
    assert rfc3339(writes.down_at)[:19] in title


def test_old_copies_are_known_as_such(swarm):
    listed = swarm.said["swarmd/volumes"]["Volumes"]
    (node_id,) = {volume["NodeID"] for volume in listed if volume["State"] == "old copy"}
    reported = {node_id: [Volume(name=name, driver="local") for name in ("db-1", "files-1")]}
    states = [(found.state, found.has_lost_writes) for found in node_volumes(swarm.view, reported)]
    assert states == [(State.OLD_COPY, True), (State.OLD_COPY, False)]


def test_the_app_keeps_its_parameters_and_its_password(swarm):
    (config,) = swarm.view.configs().values()
    (secret,) = swarm.view.secrets().values()
    record = msgspec.json.decode(config.data, type=Record)
    assert changed(json.loads(config.data), json.loads(msgspec.json.encode(record))) == []
    assert (record.settings, record.secrets) == ({"title": "Notes"}, ("password",))
    assert len(unseal(X509Crypto(), secret)) == 32


def test_the_worker_still_knows_its_tasks(swarm):
    saved = agent_state.load(swarm.disks["worker"], swarm.view.cluster.id)
    running = swarm.list_running("worker")
    assert len(running) >= 2
    assert running <= {task.id for task in saved.assignments.tasks}
