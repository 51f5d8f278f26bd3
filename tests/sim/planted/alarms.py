"""Bugs that keep swarmd silent while clients fail, or raise an alarm while they do not."""

import pytest

from swarmd.health import find
from swarmd.routes import outages
from swarmd.sim.outcome import Mix
from tests.sim.planted.bug import Seed, breaks

OUTAGE = Seed(0, Mix(ledger=True, managers=1, workers=0, faults=("database-fails",)))


@breaks("an outage is named within a minute", OUTAGE, "silence at")
def failing_routes_left_off_the_list(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(find, "find_failed_answers", lambda *_: ())


@breaks("no alarm while clients are served", OUTAGE, "false alarm at")
def an_outage_that_never_ends(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(outages, "_is_over", lambda *_: False)
