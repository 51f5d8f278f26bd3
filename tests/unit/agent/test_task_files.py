"""One task with secrets and configs: its files are here before its process starts."""

import msgspec
import pytest

from swarmd.agent.actions import (
    AwaitNetworks,
    BringFiles,
    Create,
    Created,
    FilesReady,
    Inspect,
    Lost,
    NetworksReady,
    Refused,
    Start,
)
from swarmd.agent.outcome import WAITING_FOR_FILES
from swarmd.model.spec import ConfigReference, FileTarget, SecretReference
from swarmd.model.task import TaskState
from swarmd.wire.task_networks import TaskNetworks
from tests.unit.agent.life import Life, local
from tests.unit.agent.scene import IMAGE, container, spec

PASSWORD = SecretReference(secret_id="s1", secret_name="password", file=FileTarget(name="password"))
SETTINGS = ConfigReference(config_id="c1", config_name="settings", file=FileTarget(name="settings"))
SPEC = spec(secrets=(PASSWORD,))
READY = FilesReady(files_at="/memory/t1")
NO_MANAGER = Lost(message="no manager")


def life() -> Life:
    """Its networks stand."""
    made = Life(local(spec=SPEC))
    assert isinstance(made.step.action, AwaitNetworks)
    made.meets(NetworksReady(networks=TaskNetworks()))
    return made


@pytest.mark.parametrize("made", [SPEC, spec(configs=(SETTINGS,))])
def test_files_are_fetched_before_the_container_is_created(made) -> None:
    one = Life(local(spec=made))
    bring = BringFiles(task=one.local.task, spec=made)
    assert one.meets(NetworksReady(networks=TaskNetworks())) == bring
    assert one.meets(READY) == Create(
        task=one.local.task,
        spec=made,
        image=IMAGE,
        networks=TaskNetworks(),
        files_at="/memory/t1",
    )
    assert one.meets(Created(container_id="c1")) == Start(container_id="c1")


def test_without_a_manager_the_task_waits_and_says_why() -> None:
    one = life()
    for _ in range(3):
        assert isinstance(one.meets(NO_MANAGER), BringFiles)
    assert isinstance(one.meets(READY), Create)
    one.meets(Created(container_id="c1"))
    assert one.messages == [
        "preparing: preparing",
        f"preparing: {WAITING_FOR_FILES}",
        "starting: starting",
    ]


def test_a_secret_that_was_removed_rejects_the_task_with_its_name() -> None:
    one = life()
    assert one.meets(Refused(status=400, message="secret password was removed")) is None
    assert one.messages[-1] == "rejected: preparing (secret password was removed)"


@pytest.mark.parametrize("state", [TaskState.READY, TaskState.STARTING])
def test_a_container_that_never_started_gets_its_files_again(state: TaskState) -> None:
    """The machine was restarted in between."""
    one = Life(local(state, container(status="created"), spec=SPEC))
    assert isinstance(one.step.action, BringFiles)
    assert isinstance(one.meets(NO_MANAGER), BringFiles)
    assert one.messages[-1] == f"starting: {WAITING_FOR_FILES}"
    assert one.meets(READY) == Start(container_id="c1")


def test_a_running_container_needs_no_files_fetched() -> None:
    one = Life(local(TaskState.RUNNING, container(), spec=SPEC))
    assert one.step.action is None


def test_files_lost_before_the_create_are_fetched_again() -> None:
    one = life()
    one.meets(READY)
    assert one.meets(Lost(message="the folder was removed")) == Inspect(reference="web.1.t1")
    one.local = msgspec.structs.replace(one.local, retry_at=0)
    assert isinstance(one.sees(None), AwaitNetworks)
    assert isinstance(one.meets(NetworksReady(networks=TaskNetworks())), BringFiles)


def test_an_unwanted_task_does_not_report_waiting_for_files() -> None:
    one = life()
    one.local = msgspec.structs.replace(one.local, task=one.local.task.asked_to(TaskState.SHUTDOWN))
    assert one.meets(Lost(message="no longer wanted")) is None
    assert one.messages[-1] == "shutdown: shutdown"
