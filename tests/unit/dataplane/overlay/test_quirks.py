"""Engines that do otherwise than others, by what they say of themselves."""

import json

import msgspec
import pytest

from swarmd.dataplane.overlay.observed import Observed
from swarmd.dataplane.overlay.plan import plan
from swarmd.dataplane.overlay.quirks import Quirks, quirks_of
from tests.planes import plane
from tests.unit.dataplane.overlay.node import Node


@pytest.mark.parametrize(
    ("version", "is_silent"),
    [
        ("20.10.24+dfsg1", False),
        ("23.0.10", False),
        ("23.0.11", True),
        ("24.0.9", False),
        ("25.0.4", False),
        ("25.0.5", True),
        ("25.0.18", True),
        ("26.0.0", True),
        ("26.1.2", True),
        ("26.1.5+dfsg1", False),
        ("28.5.2", False),
        ("dev", False),
    ],
)
async def test_which_engines_ask_nobody_for_internal_networks(
    version: str, is_silent: bool
) -> None:
    info = msgspec.structs.replace(await Node().info(), engine_version=version)
    assert quirks_of(info).is_silent is is_silent


@pytest.mark.parametrize("is_silent", [True, False])
def test_their_internal_networks_are_closed_by_our_own_rules(is_silent: bool) -> None:
    known = plane()
    internal = msgspec.structs.replace(known.networks[1], is_internal=True)
    known = msgspec.structs.replace(known, networks=(known.networks[0], internal))
    work = plan(known, Observed(), engine=Quirks(is_silent=is_silent))
    assert json.loads(work.networks[1].body).get("Internal", False) is not is_silent
