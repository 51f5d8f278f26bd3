"""Bugs that let a stack take more than its quota."""

import pytest

from swarmd.api.writes import policies
from swarmd.dispatcher.scheduler import place
from swarmd.sim.outcome import Mix
from tests.sim.planted.bug import Seed, breaks

SMALL = Mix(tenant=True, managers=1, workers=2, faults=("container-dies",))


@breaks("writes stay within the quota", Seed(0, SMALL), "takes its stack to")
def writes_not_held_to_the_quota(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(policies, "check_quotas", lambda *_: None)


@breaks("placements stay within the quota", Seed(0, SMALL), "takes its stack to")
def tasks_placed_without_room_in_the_quota(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(place, "waiting_for_room", lambda *_: {})
