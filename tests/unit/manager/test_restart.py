"""A manager that starts on a long log."""

import pytest

from swarmd.model.ids import RequestID
from swarmd.store.entry import PutNetwork
from swarmd.store.sequencer import Write
from swarmd.store.tables import Tables
from tests.unit.daemon.scene import INIT, Scene
from tests.unit.manager.helpers.feature_level import manager_of
from tests.unit.store.records import network

ENTRIES = 400


def test_a_long_log_is_replayed_without_a_copy_of_the_tables_for_each_entry(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each entry here is one that events tell of; a copy takes as long as there are services."""
    copies = 0
    copy = Tables.view

    def counted(tables: Tables) -> object:
        nonlocal copies
        copies += 1
        return copy(tables)

    async def story() -> None:
        daemon = await scene.up()
        await daemon.init(INIT)
        for number in range(ENTRIES):
            put = PutNetwork(record=network("n1", number=str(number)))
            await daemon.write(
                Write(request_id=RequestID(""), principal="test", decide=lambda _v, _n, p=put: [p])
            )
        scene.world.kill(scene.machine)
        monkeypatch.setattr(Tables, "view", counted)
        await scene.up()
        assert await scene.world.until(lambda: manager_of(scene.machine).is_leader(), 30)
        applied = manager_of(scene.machine).raft.status().applied
        assert applied > ENTRIES
        assert copies < ENTRIES / 10

    scene.run(story())
