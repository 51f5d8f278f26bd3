"""Backups, restores and moves from the console."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmd.model.node import NodeState, PoolState
from swarmd.model.storage.mirror import Mirror, MirrorCopy
from swarmd.model.storage.operation import Action, Phase
from swarmd.store.entry import PutMirror, PutNode
from tests.unit.api.backed_up import backed_up, good, operation
from tests.unit.api.fake_cluster import worker
from tests.unit.console.helpers.access import logged_in
from tests.unit.console.helpers.limits import limited
from tests.unit.console.parts import Daemon, Page

BACKUP = {"action": "backup", "slot": "db.1"}
MOVE = {"action": "move", "slot": "db.1"}
RESTORE = {"action": "restore", "slot": "db.1", "backup": good(0).id}


@pytest.fixture(autouse=True)
async def database(daemon: Daemon) -> None:
    await backed_up(daemon.api)
    await daemon.cluster.commit(PutNode(record=worker("n2")))
    daemon.saved["db.1"] = [good(daemon.cluster.now)]


async def plan(page: Page, change: dict[str, str]) -> dict[str, str]:
    return change | {"version": (await page.ok("/api/slots/plan", change))["version"]}


async def take_down(daemon: Daemon, node_id: str) -> None:
    node = daemon.cluster.view().node(node_id)
    status = replace(node.status, state=NodeState.DOWN)
    await daemon.cluster.commit(PutNode(record=replace(node, status=status)))


@pytest.mark.parametrize(("change", "node_id"), [(BACKUP, ""), (MOVE, "n2"), (RESTORE, "n1")])
async def test_an_operation_is_queued_only_as_planned(
    daemon: Daemon, page: Page, change: dict[str, str], node_id: str
) -> None:
    planned = await plan(page, change)
    assert await page.status("/api/slots/apply", change) == 400
    assert not daemon.cluster.view().open_operations()
    await page.ok("/api/slots/apply", planned)
    (queued,) = daemon.cluster.view().open_operations().values()
    assert (queued.action, queued.subject, queued.node_id) == (change["action"], "db.1", node_id)
    assert not queued.is_for_lost_home


async def test_a_lost_home_needs_a_new_plan_which_yields_to_its_return(
    daemon: Daemon, page: Page
) -> None:
    stale = await plan(page, RESTORE)
    await take_down(daemon, "n1")
    assert await page.status("/api/slots/apply", stale) == 409
    await page.ok("/api/slots/apply", await plan(page, RESTORE))
    (queued,) = daemon.cluster.view().open_operations().values()
    assert (queued.node_id, queued.is_for_lost_home) == ("n2", True)


async def test_what_cannot_begin_has_no_plan(daemon: Daemon, page: Page) -> None:
    assert await page.status("/api/slots/plan", RESTORE | {"slot": "db.2"}) == 404
    assert await page.status("/api/slots/plan", BACKUP | {"slot": ""}) == 400
    assert await page.status("/api/slots/plan", BACKUP | {"action": "export"}) == 400
    for node_id, change in (("n2", MOVE), ("n1", RESTORE)):
        await take_down(daemon, node_id)
        assert "no other node" in (await page.call("/api/slots/plan", change))[1]["message"]


async def test_only_an_open_operation_is_cancelled(daemon: Daemon, page: Page) -> None:
    move = operation(Action.MOVE, Phase.QUEUED, daemon.cluster.now)
    await daemon.cluster.commit(move)
    await page.ok("/api/cancel/apply", {"id": move.record.run})
    assert not daemon.cluster.view().open_operations()
    assert await page.status("/api/cancel/apply", {"id": move.record.run}) == 409


@pytest.mark.parametrize(
    ("phase", "text"),
    [(Phase.ONLINE, "db.1 goes on with the data that it had."), (Phase.SWITCHING, "a mix of old")],
)
async def test_a_cancellation_says_what_becomes_of_the_data(
    daemon: Daemon, page: Page, phase: Phase, text: str
) -> None:
    restore = operation(Action.RESTORE, phase, daemon.cluster.now, source="n1")
    await daemon.cluster.commit(restore)
    assert text in (await page.ok("/api/cancel/plan", {"id": restore.record.run}))["text"]


@pytest.mark.slow
@pytest.mark.parametrize("is_limited", [False, True])
async def test_neither_an_operator_nor_another_stacks_user_touches_the_data(
    daemon: Daemon, shared: SimpleNamespace, page: Page, is_limited: bool
) -> None:
    changes = [await plan(page, change) for change in (BACKUP, MOVE, RESTORE)]
    move = operation(Action.MOVE, Phase.QUEUED, daemon.cluster.now, slot=2)
    await daemon.cluster.commit(move)
    other = await (limited(daemon, shared) if is_limited else logged_in(daemon, shared, "operate"))
    assert len((await other.ok("/api/slots"))["Homes"]) == (0 if is_limited else 2)
    assert await other.status("/api/slots/db.1/backups") in (403, 404)
    for step in ("plan", "apply"):
        for change in changes:
            assert await other.status(f"/api/slots/{step}", change) in (403, 404)
        assert await other.status(f"/api/cancel/{step}", {"id": move.record.run}) in (403, 409)
    assert list(daemon.cluster.view().open_operations()) == [move.record.id]


async def test_the_mirror_of_a_lost_home_is_restored(daemon: Daemon, page: Page) -> None:
    node = daemon.cluster.view().node("n2")
    pooled = replace(node, description=replace(node.description, pool=PoolState.READY))
    copy = MirrorCopy(node_id="n2", at=daemon.cluster.now, volumes=("data-1",))
    mirror = Mirror(service="db", slot=1, run="r", source="n1", target="n2", copy=copy)
    await daemon.cluster.commit(PutNode(record=pooled), PutMirror(record=mirror))
    await take_down(daemon, "n1")
    change = RESTORE | {"backup": "mirror"}
    assert (await page.ok("/api/slots/plan", change))["backup"]["Time"]
    await page.ok("/api/slots/apply", await plan(page, change))
    (queued,) = daemon.cluster.view().open_operations().values()
    assert (queued.node_id, queued.reads_mirror, queued.is_for_lost_home) == ("n2", True, True)
