"""A Docker swarm that an earlier version has taken over is opened whole, with its way back."""

import json

import msgspec
import pytest

from swarmd.agent import state as agent_state
from swarmd.ca.crypto import X509Crypto
from swarmd.cli.commands.swarm_mode._record import Stage, parse_record
from swarmd.model.payload import unseal
from tests.real.record_swarm_mode import PASSWORD, TARGETS
from tests.real.versions import RECORDED, WITH_SWARM_MODE
from tests.unit.daemon.helpers.earlier_state import changed, open_recording

FOLDERS = [folder for folder in RECORDED if (folder / WITH_SWARM_MODE).exists()]
#: Their answers also depend on what the nodes report.
REPORTED = ("swarmd/volumes", "swarmd/problems")


@pytest.fixture(scope="module", params=FOLDERS, ids=lambda folder: folder.name)
def swarm(request, tmp_path_factory):
    with open_recording(request.param / WITH_SWARM_MODE, tmp_path_factory, voters=1) as opened:
        yield opened


@pytest.mark.parametrize("path", [path for path in TARGETS if path not in REPORTED])
async def test_the_api_gives_the_recorded_answer(swarm, path):
    assert swarm.said[path]
    assert changed(swarm.said[path], await swarm.get(path)) == []


def test_dockers_secret_keeps_its_data(swarm):
    (secret,) = swarm.view.secrets().values()
    assert unseal(X509Crypto(), secret) == PASSWORD.encode()


def test_the_volumes_keep_their_records(swarm):
    then = {(kept["Name"], kept["NodeID"]) for kept in swarm.said["swarmd/volumes"]["Kept"]}
    assert "shop_data" in dict(then)
    assert {(record.name, record.node_id) for record in swarm.view.volumes().values()} == then


def test_the_manager_still_knows_the_way_back(swarm):
    text = (swarm.folder / "take-over/record.json").read_text()
    record = parse_record(text, "ops@h1")
    assert changed(json.loads(text), json.loads(msgspec.json.encode(record))) == []
    assert (record.stage, record.swarm_id) == (Stage.MOVED, swarm.view.cluster.id)
    assert {node.id for node in record.nodes} == set(swarm.view.nodes())
    assert {service.id for service in record.services} == set(swarm.view.services())


@pytest.mark.parametrize("host", ["manager", "worker"])
def test_a_host_still_knows_its_tasks(swarm, host):
    saved = agent_state.load(swarm.disks[host], swarm.view.cluster.id)
    assert swarm.list_running(host)
    assert swarm.list_running(host) <= {task.id for task in saved.assignments.tasks}
