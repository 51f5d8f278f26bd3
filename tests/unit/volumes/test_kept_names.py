"""Two operations of one second would give the old data of a volume the same name."""

import asyncio
from types import SimpleNamespace

import pytest

from swarmd.errors import PreconditionError
from swarmd.model.spec import SECOND
from swarmd.volumes.local import LocalVolumes, name_kept_copy


async def check(queued_at):
    plain = {"driver": "local", "options": {}, "running": (), "stopped": ()}
    names = ("data", name_kept_copy("data", 5 * SECOND))
    volumes = [SimpleNamespace(name=name, **plain) for name in names]
    engine = SimpleNamespace(list_volumes=lambda: asyncio.sleep(0, volumes))
    local = LocalVolumes(SimpleNamespace(engine=engine, volume_files=object(), meters=object()))
    operation = SimpleNamespace(volumes=volumes[:1], queued_at=queued_at, adds_to_store=False)
    await local.check_unused(operation, may_run=None)


async def test_the_second_one_is_refused_before_it_changes_anything():
    with pytest.raises(PreconditionError, match="try again"):
        await check(6 * SECOND - 1)
    await check(6 * SECOND)
