"""Bugs in the records of volumes, their stamps and their guards."""

from collections.abc import Iterator

import msgspec
import pytest

from swarmd.agent.leases import LeaseKeeper
from swarmd.api.writes import policies
from swarmd.dispatcher.scheduler import filters
from swarmd.store import data_location
from swarmd.volumes import states
from swarmd.volumes.mirrors import keeper as mirror_keeper
from swarmd.volumes.stamps import keeper
from tests.sim.commands.sequences import run_quietly
from tests.sim.planted.bug import breaks

ROLLBACK = "swarmd stack rollback --no-resolve-image --detach blog"
START = "swarmd start --wait-timeout 20"
WITH_MIRROR = 4


class Steps(msgspec.Struct, frozen=True):
    """A sequence of `tests.sim.commands`."""

    steps: tuple[str, ...]
    seed: int = 1

    @property
    def words(self) -> str:
        return f"`tests.sim.commands {self.seed} {' '.join(map(repr, self.steps))}`"

    def find(self) -> str:
        return run_quietly(self.seed, self.steps)

    def others(self) -> Iterator[Steps]:
        return iter(())


PRUNED = Steps(("swarmd stop", "prune home system", START))
RENAMED = Steps(("rename remove", "move db", "swarmd volume rm --old-copies", ROLLBACK))


@breaks("a node starts no task on a missing stamp", PRUNED, "lacks row")
def stamps_not_checked(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(keeper, "admits", lambda *_: True)


@breaks("a volume's first start confirms its stamp", PRUNED, "lacks row")
def a_stamp_never_confirmed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr("swarmd.dispatcher.statuses.confirm", lambda record, _stamp: record)


@breaks("a slot follows its volumes", RENAMED, "lacks row")
def a_home_that_ignores_the_record(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(data_location, "_list_elsewhere", lambda *_: {})


@breaks(
    "a prune spares kept copies",
    Steps(("swarmd down", "prune home volume")),
    "was deleted",
)
def copies_not_held(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(keeper.StampKeeper, "_hold", lambda *_: _nothing())


async def _nothing() -> None:
    pass


@breaks(
    "an old copy goes only once the current one has been seen",
    Steps(("move db", "swarmd stop", "prune home system", START, "swarmd volume rm --old-copies")),
    "was deleted",
)
def a_current_copy_taken_for_granted(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(states, "_was_seen", lambda *_: True)


@breaks(
    "a database has one server",
    Steps(("swarmd service scale --detach blog_{db}=2",)),
    "two servers",
)
def servers_not_counted(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(policies, "check_data_guards", lambda *_: None)
    patch.setattr(filters, "find_other_server", lambda *_: None)


@breaks(
    "a fail-over loses no more than its setting allows",
    Steps(("wait 200", "kill home", "wait 70"), WITH_MIRROR),
    "lacks row",
)
def a_round_that_reports_without_copying(patch: pytest.MonkeyPatch) -> None:
    fetch = mirror_keeper.fetch_snapshot
    received = []

    async def fetch_once(*args, **options):
        if not received:
            received.append(await fetch(*args, **options))
        return received[0]

    patch.setattr(mirror_keeper, "fetch_snapshot", fetch_once)


@breaks(
    "a host that is cut off stops its slot", Steps(("wait 20", "cut"), WITH_MIRROR), "two servers"
)
def a_lease_that_never_ends(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(LeaseKeeper, "enforce", lambda *_: None)
