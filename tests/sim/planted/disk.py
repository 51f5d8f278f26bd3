"""Bugs between a manager and its disk."""

import asyncio

import pytest

from swarmd.ports import Random
from swarmd.raft import identity
from swarmd.raft.interface import RaftID
from swarmd.raft.journalfile import JournalFile
from swarmd.raft.records import Batch, Log
from swarmd.raft.storage import Storage
from swarmd.sim.fakes.disk import SimDisk, SimFile
from tests.sim.planted import stories
from tests.sim.planted.bug import Seed, breaks
from tests.sim.planted.store import managers


@breaks("acknowledged writes survive a power failure", Seed(0, managers("blackout")))
def an_fsync_that_is_skipped(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(SimFile, "sync", lambda _file: None)


@breaks("a turn waits for its journal", Seed(0, managers("power", "blackout")))
def a_journal_written_behind_the_answers(patch: pytest.MonkeyPatch) -> None:
    save = Storage.save

    async def later(storage: Storage, batch: Batch, image: bytes | None) -> None:
        loop = asyncio.get_running_loop()
        loop.call_later(0.05, lambda: loop.create_task(save(storage, batch, image)))

    patch.setattr(Storage, "save", later)


@breaks("all that was synced is read back", Seed(0, managers("kill")))
def a_journal_read_but_for_its_end(patch: pytest.MonkeyPatch) -> None:
    read = JournalFile.open

    def shorter(journal: JournalFile) -> Log:
        log = read(journal)
        if len(log) > 4:
            log.deleteEntriesFrom(len(log) - 2)
        return log

    patch.setattr(JournalFile, "open", shorter)


@breaks("a wiped disk gets a new Raft id (D13)", stories.a_disk_lost_with_the_leader)
def an_emptied_disk_under_its_old_id(patch: pytest.MonkeyPatch) -> None:
    new_id = identity.new_id
    ids: dict[int, RaftID] = {}

    def same(disk: SimDisk, random: Random) -> RaftID:
        return ids.setdefault(id(disk._state), new_id(disk, random))

    patch.setattr(identity, "new_id", same)
