import asyncio

import pytest

from swarmd.console import volumes
from swarmd.model.storage.operation import Action, Phase
from swarmd.ports import Volume
from swarmd.store.entry import PutNode
from tests.unit.api.backed_up import backed_up, operation
from tests.unit.api.fake_cluster import worker
from tests.unit.console.parts import Daemon, Page


@pytest.fixture
def always_stale(monkeypatch: pytest.MonkeyPatch) -> None:
    """Must come before `page`."""
    monkeypatch.setattr(volumes, "_VOLUMES_MAX_AGE_S", 0)
    monkeypatch.setattr(volumes, "_PAUSE_FACTOR", 0)


def asked(daemon: Daemon) -> list[str]:
    return [one.target for one in daemon.requests if one.path == "/swarmd/volumes"]


async def test_all_pages_share_one_list_and_one_measurement(daemon: Daemon, page: Page) -> None:
    daemon.volumes["n1"] = [Volume(name="data", driver="local", size_bytes=7)]
    await daemon.cluster.commit(PutNode(record=worker("n2")))
    for path, size in (("/api/volumes?sizes=1", None), ("/api/volumes/sizes", 7)) * 2:
        async with asyncio.TaskGroup() as group:
            calls = [group.create_task(page.ok(path)) for _ in range(5)]
        for found in (call.result() for call in calls):
            assert [(one["Name"], one["SizeBytes"]) for one in found["Volumes"]] == [("data", size)]
            assert [one["Hostname"] for one in found["Missing"]] == ["host-n2"]
    assert asked(daemon) == ["/swarmd/volumes", "/swarmd/volumes?sizes=1"]


@pytest.mark.usefixtures("always_stale")
async def test_an_old_list_is_loaded_again(daemon: Daemon, page: Page) -> None:
    assert (await page.ok("/api/volumes"))["Volumes"] == []
    daemon.volumes["n1"] = [Volume(name="data", driver="local")]
    assert len((await page.ok("/api/volumes"))["Volumes"]) == 1


async def test_slow_nodes_are_not_asked_twice(
    daemon: Daemon, page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    answered = asyncio.Event()

    async def collect(*_: object, **__: object) -> object:
        await answered.wait()
        return daemon.volumes, {}

    daemon.collect = collect
    with monkeypatch.context() as patched:
        patched.setattr(volumes, "_ANSWER_TIMEOUT_S", 0.01)
        assert [await page.status("/api/volumes") for _ in "12"] == [504, 504]
    answered.set()
    await page.ok("/api/volumes")
    assert len(asked(daemon)) == 1


async def test_a_failed_backup_is_a_problem(daemon: Daemon, page: Page) -> None:
    await backed_up(daemon.api)
    now = daemon.cluster.now
    await daemon.cluster.commit(operation(Action.BACKUP, Phase.FAILED, now, problem="no room"))
    found = await page.ok("/api/operations")
    assert found["Problems"] == ["the last backup of db.1 failed: no room"]
    assert [one["Text"] for one in found["Operations"]] == ["failed: no room"]


@pytest.mark.parametrize("path", ["/api/volumes", "/api/volumes/sizes", "/api/operations"])
async def test_a_failure_is_shown_until_the_daemon_answers(
    daemon: Daemon, page: Page, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(volumes, "_ERROR_MAX_AGE_S", 0)
    monkeypatch.setattr(volumes, "_PAUSE_FACTOR", 0)
    daemon.unknown = {"swarm_volumes", "operation_list"}
    assert "page not found" in (await page.call(path))[1]["message"]
    daemon.unknown = set()
    await page.ok(path)
