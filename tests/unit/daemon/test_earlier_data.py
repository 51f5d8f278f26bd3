"""Mirrors, losses, old copies, apps and followed branches of earlier versions are opened whole."""

import asyncio
import json
from types import SimpleNamespace

import msgspec
import pytest

from swarmd.agent import state as agent_state
from swarmd.api import routes
from swarmd.apps.record import Record
from swarmd.ca.crypto import X509Crypto
from swarmd.linux.disk import FileDisk
from swarmd.model.payload import unseal
from swarmd.ports import Volume
from swarmd.store.losses import find_mirror_copy
from swarmd.volumes.states import State, node_volumes
from swarmd.wire.times import rfc3339
from tests.real.record_data import TARGETS
from tests.real.versions import RECORDED, SAID, STATE, WITH_DATA, unpacked
from tests.unit.api.fake_cluster import Api, request
from tests.unit.daemon.helpers.earlier_state import Reopened, changed, identity_on, replayed

FOLDERS = [folder for folder in RECORDED if (folder / WITH_DATA).exists()]
#: Their answers also depend on what the nodes report.
REPORTED = ("swarmd/volumes", "swarmd/problems", "swarmd/operations")


@pytest.fixture(scope="module", params=FOLDERS, ids=lambda folder: folder.name)
def swarm(request, tmp_path_factory):
    folder = request.param / WITH_DATA
    said = json.loads((folder / SAID).read_text())
    state = unpacked(folder / STATE, tmp_path_factory.mktemp("state"))
    manager = FileDisk(state / "manager")
    worker = FileDisk(state / "worker")
    store = asyncio.run(replayed(manager, identity_on(manager), voters=1))
    api = Api(Reopened(store.glance(), said))
    api.cluster.now = api.cluster.view().time
    yield SimpleNamespace(api=api, view=api.cluster.view(), said=said, worker=worker)
    manager.close()
    worker.close()


async def get(swarm, path):
    route = routes.find("GET", f"/{path}")
    asked = msgspec.structs.replace(request(), params=route.params)
    return json.loads((await swarm.api.front.answer(route.name, asked)).body)


@pytest.mark.parametrize("path", [path for path in TARGETS if path not in REPORTED])
async def test_the_api_gives_the_recorded_answer(swarm, path):
    assert swarm.said[path]
    assert changed(swarm.said[path], await get(swarm, path)) == []


async def test_the_mirror_has_its_node_and_its_copy(swarm):
    then = swarm.said["swarmd/operations"]
    now = await get(swarm, "swarmd/operations")
    assert changed(then["Operations"], now["Operations"]) == []
    (recorded,) = then["Mirrors"]
    (mirror,) = now["Mirrors"]
    assert (mirror["Slot"], mirror["Node"]) == ("db.1", recorded["Node"])
    assert find_mirror_copy(swarm.view, ("db", 1))


async def test_the_lost_writes_are_still_a_problem(swarm):
    def find(problems):
        (found,) = (problem for problem in problems if problem["Key"].startswith("lost-writes/"))
        return found["Key"], found["Title"]

    key, title = find(await get(swarm, "swarmd/problems"))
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
    node_id = identity_on(swarm.worker).node_id
    saved = agent_state.load(swarm.worker, swarm.view.cluster.id)
    running = {
        task["ID"]
        for task in swarm.said["tasks"]
        if (task.get("NodeID"), task["Status"]["State"]) == (node_id, "running")
    }
    assert len(running) >= 2
    assert running <= {task.id for task in saved.assignments.tasks}
