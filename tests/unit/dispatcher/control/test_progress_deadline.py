"""An update that cannot finish."""

import re

import msgspec
import pytest

from swarmd.errors import InvalidArgumentError
from swarmd.model.node import Availability
from swarmd.model.service import UpdateState
from swarmd.model.settings import PROGRESS_DEADLINE, check_settings
from swarmd.model.spec import (
    SECOND,
    FailureAction,
    Placement,
    Platform,
    ServiceSpec,
    UpdateConfig,
)
from tests.unit.dispatcher.cluster import Cluster
from tests.unit.dispatcher.control.helpers.rollback import status
from tests.unit.dispatcher.control.helpers.update import config, deployed, images, version


def nowhere(deadline: str, update_config: UpdateConfig | None = None) -> ServiceSpec:
    """A version that fits no node."""
    windows = Placement(platforms=(Platform(os="windows"),))
    made = version("v2", placement=windows, update_config=update_config)
    return msgspec.structs.replace(made, labels={PROGRESS_DEADLINE: deadline} if deadline else {})


def state_after(cluster: Cluster, seconds: float) -> UpdateState:
    cluster.pass_time(seconds)
    return status(cluster).state


def test_an_update_has_no_deadline_by_default() -> None:
    cluster = deployed()
    cluster.deploy(nowhere(""))
    assert state_after(cluster, 24 * 3600) is UpdateState.UPDATING


def test_a_missed_deadline_pauses_the_update_with_a_reason() -> None:
    cluster = deployed()
    cluster.deploy(nowhere("10m"))
    assert state_after(cluster, 599) is UpdateState.UPDATING
    assert state_after(cluster, 2) is UpdateState.PAUSED
    message = status(cluster).message
    assert re.match(r"update paused .*no task started.* 10m0s", message)
    assert "no suitable node (unsupported platform on 3 nodes)" in message


def test_a_missed_deadline_rolls_back_if_configured() -> None:
    cluster = deployed()
    cluster.deploy(nowhere("1m", config(failure_action=FailureAction.ROLLBACK)))
    assert state_after(cluster, 90) is UpdateState.ROLLBACK_COMPLETED
    assert images(cluster) == ["v1"] * 3


def test_each_started_task_resets_the_deadline_and_the_delay_does_not_count() -> None:
    cluster = deployed()
    slow = version("v2", update_config=config(delay=60 * SECOND))
    cluster.deploy(msgspec.structs.replace(slow, labels={PROGRESS_DEADLINE: "30s"}))
    assert state_after(cluster, 300) is UpdateState.COMPLETED
    assert images(cluster) == ["v2"] * 3


@pytest.mark.parametrize("replicas", [3, None])
def test_a_node_that_leaves_or_joins_during_an_update_gets_the_full_deadline(
    replicas: int | None,
) -> None:
    """Long after the last task began to run, another one begins."""
    cluster = Cluster()
    cluster.deploy(version("v1", replicas))
    cluster.pass_time(30)
    cluster.change_node("n3", availability=Availability.PAUSE)
    watched = config(monitor=600 * SECOND, failure_action=FailureAction.ROLLBACK)
    made = version("v2", replicas, update_config=watched)
    cluster.deploy(msgspec.structs.replace(made, labels={PROGRESS_DEADLINE: "30s"}))
    cluster.pass_time(300)
    assert status(cluster).state is UpdateState.UPDATING
    cluster.change_node("n3", availability=Availability.ACTIVE)
    cluster.down("n1")
    cluster.think()
    cluster.now += 20 * SECOND  # the image is pulled there
    assert state_after(cluster, 900) is UpdateState.COMPLETED
    assert set(images(cluster)) == {"v2"}


@pytest.mark.parametrize("text", ["soon", "10", "-5m", "0s"])
def test_an_invalid_deadline_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgumentError, match=r"label swarmd\.progress-deadline: "):
        check_settings({PROGRESS_DEADLINE: text})
