"""Bugs in the store and its sequencer, on managers that are whole but for the rest of the daemon."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec
import pytest

from swarmd.model.ids import RequestID, Version
from swarmd.ports import Timestamp
from swarmd.sim.outcome import Mix
from swarmd.store import apply as applying
from swarmd.store import sequencer
from swarmd.store import store as stores
from swarmd.store.entry import Delete, Entry, Put
from swarmd.store.sequencer import Decided, Write
from swarmd.store.store import Log, Store
from swarmd.store.tables import Tables
from swarmd.store.view import View
from tests.sim.planted.bug import Seed, breaks


def managers(*faults: str) -> Mix:
    """Managers alone, and what befalls them; nothing = everything."""
    return Mix(only_managers=True, faults=faults)


# ---- reads and versions ---------------------------------------------------------------------------


@breaks("a read reflects every earlier response", Seed(0, managers("cut", "stall")), "no order")
def a_read_from_an_old_leader(patch: pytest.MonkeyPatch) -> None:
    async def at_once(store: Store) -> Version:
        return store.view().index

    patch.setattr(Store, "_read_barrier", at_once)


@breaks("a change of the spec is a new version", Seed(0))
def a_version_given_twice(patch: pytest.MonkeyPatch) -> None:
    stamp = applying._stamp_meta

    def unchanged(old: Any, index: Version, now: Timestamp, *, spec: bool) -> Any:
        return stamp(old, index, now, spec=spec and old is None)

    patch.setattr(applying, "_stamp_meta", unchanged)


# ---- decisions ------------------------------------------------------------------------------------


@breaks("a write sees those that were decided before it", Seed(0))
def writes_decided_side_by_side(patch: pytest.MonkeyPatch) -> None:
    def each_alone(
        committed: Tables, writes: Sequence[Write], *, proposer: str, now: Timestamp
    ) -> list[Decided]:
        return [
            sequencer._decide(Tables.of(committed), write, proposer=proposer, now=now)
            for write in writes
        ]

    patch.setattr(stores, "sequence", each_alone)


@breaks("a new leader first applies all acknowledged writes", Seed(0))
def a_decision_before_the_barrier(patch: pytest.MonkeyPatch) -> None:
    async def ready(_store: Store, _raft: Log) -> None:
        """Whoever leads may write at once."""

    patch.setattr(Store, "_ensure_ready", ready)


# ---- requests that are repeated -------------------------------------------------------------------


@breaks("a request is carried out once, however often it comes", Seed(0))
def a_repeated_request_carried_out_twice(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Tables, "answered", lambda _tables, _request_id: None)


@breaks("a repeated request gets the first answer", Seed(0))
def a_repeated_request_answered_anew(patch: pytest.MonkeyPatch) -> None:
    decide = sequencer._decide

    def anew(tables: Tables, write: Write, *, proposer: str, now: Timestamp) -> Decided:
        decided = decide(tables, write, proposer=proposer, now=now)
        if decided.done is None:
            return decided
        return msgspec.structs.replace(decided, done=tables.index)

    patch.setattr(sequencer, "_decide", anew)


@breaks("a snapshot holds the requests that were answered", Seed(0))
def a_snapshot_without_the_answers(patch: pytest.MonkeyPatch) -> None:
    def nothing(_view: View) -> Mapping[RequestID, Version]:
        return {}

    patch.setattr(View, "results", nothing)


# ---- what managers have ---------------------------------------------------------------------------


@breaks("a snapshot holds every record", Seed(0))
def a_snapshot_that_lacks_a_record(patch: pytest.MonkeyPatch) -> None:
    puts = applying._records_as_puts

    def but_one(view: View) -> Iterator[Put]:
        return iter(list(puts(view))[1:])

    patch.setattr(applying, "_records_as_puts", but_one)


@breaks("managers apply an entry with its time, not their own", Seed(0))
def a_state_that_follows_the_own_clock(patch: pytest.MonkeyPatch) -> None:
    decode = stores.decode
    clocks: dict[int, int] = {}

    def apply(store: Store, index: int, command: bytes) -> bytes:
        clocks[0] = store._clock.wall()
        return whole(store, index, command)

    def now(data: bytes) -> tuple[Entry, ...]:
        return tuple(msgspec.structs.replace(one, time=clocks[0]) for one in decode(data))

    whole = Store.apply
    patch.setattr(Store, "apply", apply)
    patch.setattr(stores, "decode", now)


@breaks("a batch is applied as a whole", Seed(0))
def a_follower_that_takes_the_first_entry_only(patch: pytest.MonkeyPatch) -> None:
    decode = stores.decode
    patch.setattr(stores, "decode", lambda data: decode(data)[:1])


@breaks("what is deleted is deleted everywhere", Seed(0))
def a_follower_that_deletes_nothing(patch: pytest.MonkeyPatch) -> None:
    decode = stores.decode

    def kept(data: bytes) -> tuple[Entry, ...]:
        return tuple(
            msgspec.structs.replace(
                one, changes=tuple(c for c in one.changes if not isinstance(c, Delete))
            )
            for one in decode(data)
        )

    patch.setattr(stores, "decode", kept)


@breaks("entries are applied in the order in which they were decided", Seed(0))
def a_batch_in_reverse(patch: pytest.MonkeyPatch) -> None:
    joined = stores.joined

    def reverse(encoded: Iterable[bytes], keys: Any) -> bytes:
        return joined(list(encoded)[::-1], keys)

    patch.setattr(stores, "joined", reverse)
