"""Protections, saves, take-overs and hand-backs of earlier versions are opened whole.

`tests/real/upgrade/test_upgrade_protected.py` goes on with such projects on real hosts.
"""

import pytest

from swarmd.agent import state as agent_state
from swarmd.model.storage.stamps import Condition
from swarmd.stacks.saves import is_saved, list_versions
from swarmd.store.losses import find_mirror_copy
from swarmd.store.saves import find_data
from swarmd.volumes.take_over._journal import Journal
from swarmd.wire.packed import pack, unpack
from tests.real.record_projects import TARGETS, name_image
from tests.real.versions import RECORDED, WITH_PROJECTS
from tests.unit.daemon.helpers.earlier_state import changed, identity_on, open_recording

FOLDERS = [folder for folder in RECORDED if (folder / WITH_PROJECTS).exists()]
#: Their answers also depend on what the nodes report.
REPORTED = ("swarmd/volumes", "swarmd/problems", "swarmd/stacks/notes/hand-back")


@pytest.fixture(scope="module", params=FOLDERS, ids=lambda folder: folder.name)
def swarm(request, tmp_path_factory):
    with open_recording(request.param / WITH_PROJECTS, tmp_path_factory, voters=3) as opened:
        yield opened


@pytest.mark.parametrize("path", [path for path in TARGETS if path not in REPORTED])
async def test_the_api_gives_the_recorded_answer(swarm, path):
    assert swarm.said[path]
    assert changed(swarm.said[path], await swarm.get(path)) == []


def test_the_protected_project_has_its_mirror_and_its_next_release_is_saved(swarm):
    assert find_mirror_copy(swarm.view, ("shop_db", 1))
    assert is_saved(swarm.view, "shop")
    assert not is_saved(swarm.view, "notes")


def test_the_save_belongs_to_the_image_before_the_release(swarm):
    data = find_data(swarm.view, "shop")
    (save,) = data.saves
    (home,) = save.homes
    assert data.pending is None
    assert list_versions(swarm.view, "shop", save.revision)["shop_db"].spec.image == name_image(1)
    assert list_versions(swarm.view, "shop", save.release)["shop_db"].spec.image == name_image(2)
    node_id = identity_on(swarm.disks["manager"]).node_id
    assert (home.service, home.slot, home.node_id) == ("shop_db", 1, node_id)
    assert home.snapshot
    assert home.backup


def test_the_volumes_keep_their_records(swarm):
    then = {(kept["Name"], kept["NodeID"]) for kept in swarm.said["swarmd/volumes"]["Kept"]}
    records = swarm.view.volumes().values()
    assert len(then) == 3
    assert {(record.name, record.node_id) for record in records} == then
    assert {record.condition for record in records} == {Condition.STAMPED}


def test_the_host_knows_the_containers_that_a_hand_back_would_start(swarm):
    stored = (swarm.folder / "manager/take-overs").read_bytes()
    journals = unpack(stored, dict[str, Journal])
    assert changed(unpack(stored, object), unpack(pack(journals), object)) == []
    assert journals["notes"].phase.is_committed
    assert [container.service for container in journals["notes"].containers] == ["db"]


def test_the_host_still_knows_its_tasks_and_the_stamps_that_they_expect(swarm):
    saved = agent_state.load(swarm.disks["manager"], swarm.view.cluster.id)
    running = {task["ID"] for task in swarm.said["tasks"] if task["Status"]["State"] == "running"}
    tasks = [task for task in saved.assignments.tasks if task.id in running]
    names = {copy.stamp.name for task in tasks for copy in task.copies}
    assert names == {"shop_data", "notes_data"}
