"""What probes make of a task, on a whole agent."""

import asyncio

import msgspec
import pytest

from swarmd.agent.probes import Readiness, choose_port_interval
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.container_options import LIVE, PARSERS, READY
from swarmd.model.ids import TaskID
from swarmd.model.spec import SECOND
from swarmd.model.task import TaskStatus
from tests.unit.agent.scene import spec, task
from tests.unit.agent.whole import World
from tests.unit.agent.world import Manager
from tests.virtual import in_virtual_time, until

REFUSED = "connection refused"


def probed() -> World:
    labels = {READY: "http://:80/up?key=x", LIVE: "tcp://:81 start-period=1m"}
    return World(Manager(spec(labels=labels)))


def status(world: World) -> TaskStatus:
    return world.manager.statuses[TaskID("t1")]


@in_virtual_time
async def test_a_task_starts_until_it_is_ready_and_then_runs_within_a_second() -> None:
    world = probed()
    world.failures[80] = "status 503"
    async with world.running():
        await until(lambda: world.sessions)
        world.manager.want(task(networks=1))
        await asyncio.sleep(3)
        assert world.shows(1, "starting")
        assert not status(world).err, "it is merely starting"
        await asyncio.sleep(200)
        assert world.shows(1, "starting")
        assert status(world).err == "not ready: status 503 (http://:80/up)"
        world.failures.clear()
        await until(lambda: world.shows(1, "running"), within_s=0.8)
        assert not status(world).err
        assert {request.address for request in world.probed} == {"10.0.0.1"}


@in_virtual_time
async def test_a_task_that_is_not_ready_is_neither_killed_nor_withdrawn_for_good() -> None:
    world = probed()
    async with world.running(task()):
        world.failures[80] = REFUSED
        await until(lambda: status(world).is_unready, within_s=11)
        await asyncio.sleep(600)
        assert world.shows(1, "running")
        assert [(one.is_serving, one.is_unready) for one in world.local] == [(True, True)]
        world.failures.clear()
        await until(lambda: not status(world).is_unready, within_s=6)


@pytest.mark.parametrize("failure", ["", REFUSED])
@in_virtual_time
async def test_a_restart_of_swarmd_changes_no_verdict(failure: str) -> None:
    world = probed()
    async with world.running(task()):
        world.failures[80] = failure
        await asyncio.sleep(30)
    before = status(world)
    reports = len(world.manager.reports)
    world.failures[80] = OSError("too many open files")
    async with world.running():
        await asyncio.sleep(30)
        assert [one.is_unready for one in world.local] == [bool(failure)]
    since = [one.status for report in world.manager.reports[reports:] for one in report.updates]
    assert set(since) <= {before}


@pytest.mark.parametrize("failure", [REFUSED, ""])
@in_virtual_time
async def test_a_verdict_that_was_reported_but_not_saved_holds_until_the_next(failure: str) -> None:
    world = probed()
    async with world.running(task()):
        await asyncio.sleep(30)
        world.failures[80] = REFUSED
        await until(lambda: status(world).is_unready, within_s=11)
    world.manager.want(msgspec.structs.replace(task(), status=status(world)))
    reports = len(world.manager.reports)
    world.failures[80] = failure
    async with world.running():
        await asyncio.sleep(2)
        assert [container.is_unready for container in world.local] == [bool(failure)]
        await asyncio.sleep(30)
    since = [update for report in world.manager.reports[reports:] for update in report.updates]
    assert [update.status.is_unready for update in since] == ([] if failure else [False])


@in_virtual_time
async def test_a_task_that_is_not_live_fails_even_without_a_manager() -> None:
    world = probed()
    async with world.running(task()):
        await asyncio.sleep(1)
        world.manager.die()
        world.failures[81] = REFUSED
        await until(lambda: not world.local, within_s=45)
        world.manager.live(2)
        await until(lambda: world.shows(1, "failed"))
        assert status(world).err == "not live: connection refused (tcp://:81)"
        count = len(world.probed)
        await asyncio.sleep(30)
        assert len(world.probed) == count


@in_virtual_time
async def test_a_slow_start_is_not_killed_within_the_start_period() -> None:
    world = probed()
    world.failures[81] = REFUSED
    async with world.running(task()):
        await asyncio.sleep(70)
        assert world.shows(1, "running")
        await until(lambda: world.shows(1, "failed"))
        assert status(world).err.endswith("never passed in its start-period of 1m0s")


@pytest.mark.parametrize(
    ("results", "most"),
    [(("", REFUSED), 1), (("", REFUSED, REFUSED), 5), ((REFUSED, "status 500", "status 502"), 20)],
)
def test_ten_minutes_of_flapping_give_few_verdicts(results: tuple[str, ...], most: int) -> None:
    tally = Readiness(PARSERS[READY]("tcp://:80"), 0, has_run=True)
    verdicts = [tally.count(results[n % len(results)], 3 * n * SECOND) for n in range(200)]
    assert 0 < sum(one is not None for one in verdicts) <= most
    assert "" in [tally.count("", (600 + 3 * n) * SECOND) for n in range(16)] or most == 1


@pytest.mark.parametrize(
    "text",
    [
        "http://example.com:80/",
        "http://:80@example.com/",
        "http://:0/",
        "http://:65536/",
        "tcp://:80/path",
        "udp://:53",
        "'http://:80/a b'",
        "'http://:80/\r\nX: y'",
        "http://:80/ 'header=A: b\r\nC: d'",
        "http://:80/ interval=1ms",
        "http://:80/ timeout=soon",
        "http://:80/ retries=0",
        "http://:80/ start-period=1m",
        "http://:80/ 'open",
        " ",
    ],
)
def test_a_probe_cannot_name_a_host_or_inject_a_line(text: str) -> None:
    with pytest.raises(InvalidArgumentError, match=r"write|close the quote"):
        PARSERS[READY](text)


@pytest.mark.parametrize(("waited_s", "interval_s"), [(0, 1 / 64), (2, 0.2), (50, 0.5)])
def test_a_closed_port_is_tried_less_often_as_time_passes(waited_s: int, interval_s: float) -> None:
    assert choose_port_interval(waited_s * SECOND, SECOND // 2) == interval_s * SECOND
