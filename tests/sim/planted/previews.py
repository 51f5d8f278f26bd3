"""Bugs that let an expiry delete what must stay."""

import pytest

from swarmd.sim.outcome import Mix
from swarmd.stacks import expiring
from tests.sim.planted.bug import Seed, breaks

SMALL = Mix(previews=True, managers=1, workers=2, faults=("container-dies",))


@breaks("an expiry deletes only its own volumes", Seed(0, SMALL), "had to stay")
def mounts_of_other_stacks_forgotten(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(expiring, "note_mounts", lambda expiry, _specs: expiry)
