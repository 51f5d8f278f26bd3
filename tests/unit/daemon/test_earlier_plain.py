"""What the `docker` command has deployed on earlier versions is opened whole, with its data.

`tests/real/upgrade/test_upgrade_plain.py` goes on with such services on real hosts.
"""

import json
import re

import pytest

from swarmd.agent import state as agent_state
from swarmd.stacks.saves import is_saved
from swarmd.store.losses import find_mirror_copy
from tests.real.record_plain import TARGETS
from tests.real.versions import RECORDED, WITH_PLAIN
from tests.unit.daemon.helpers.earlier_state import changed, open_recording

FOLDERS = [folder for folder in RECORDED if (folder / WITH_PLAIN).exists()]
#: Their answers also depend on what the nodes report.
REPORTED = ("swarmd/volumes", "swarmd/problems")


@pytest.fixture(scope="module", params=FOLDERS, ids=lambda folder: folder.name)
def swarm(request, tmp_path_factory):
    with open_recording(request.param / WITH_PLAIN, tmp_path_factory, voters=3) as opened:
        yield opened


def without_age(answer):
    """The forecast says how old the backup is at the moment of the question."""
    return json.loads(re.sub(r"which is \w+ old", "", json.dumps(answer)))


@pytest.mark.parametrize("path", [path for path in TARGETS if path not in REPORTED])
async def test_the_api_gives_the_recorded_answer(swarm, path):
    assert swarm.said[path]
    assert changed(without_age(swarm.said[path]), without_age(await swarm.get(path))) == []


def test_only_the_protected_stack_has_a_mirror_and_saves(swarm):
    assert find_mirror_copy(swarm.view, ("shop_db", 1))
    assert is_saved(swarm.view, "shop")
    assert not is_saved(swarm.view, "wiki")


async def test_the_slot_that_has_left_data_behind_keeps_its_question(swarm):
    def find(problems):
        (found,) = (problem for problem in problems if problem["Key"].startswith("left-data/"))
        return found["Key"], found["Title"]

    key, title = find(await swarm.get("swarmd/problems"))
    assert (key, title) == find(swarm.said["swarmd/problems"])
    assert title.startswith("ledger.1 ")


def test_the_host_still_knows_its_tasks(swarm):
    saved = agent_state.load(swarm.disks["manager"], swarm.view.cluster.id)
    assert swarm.list_running("manager")
    assert swarm.list_running("manager") <= {task.id for task in saved.assignments.tasks}
