"""Recognises a network that the engine keeps without listing it, and that conflicts with ours.

The engine's bridge driver stores a network before the engine itself does.  If the engine is killed
between the two steps, or its disk is full then, it keeps the network's bridge and subnet for ever.
No API call can name that network, and a restart brings it back. (See libnetwork of engine 28.5:
`Controller.NewNetwork` and `driver.CreateNetwork`.)
"""

import re
from typing import NamedTuple

from swarmd.lib.advice import Advice, NextStep

#: Matches the driver's error when another network has the bridge's name or part of the subnet.
_CONFLICT = re.compile(r"conflicts with network ([0-9a-f]{64}) .*")
_SHORT_ID_LENGTH = 12
_STEPS = (
    NextStep("restart the engine"),
    NextStep(
        "if that does not help, stop it (systemctl stop docker.socket docker), remove "
        "network/files/local-kv.db from its data root and start it",
        cost="networks that are not the swarm's have to be created again",
    ),
)


class Conflict(NamedTuple):
    """The conflicting network that the engine's driver reports."""

    #: The engine's id of the other network.
    engine_id: str
    #: The error text without the driver's random id, so that it is the same at each attempt.
    words: str


def conflict(refusal: str) -> Conflict | None:
    """Parse the conflict in the engine's error.  Return None if it is another kind of error."""
    found = _CONFLICT.search(refusal)
    return Conflict(found[1], found[0]) if found else None


def unlisted_words(engine_id: str) -> str:
    """Explain the problem and its manual repair.  swarmd does not touch the engine's files."""
    cause = (
        f"the engine keeps network {engine_id[:_SHORT_ID_LENGTH]} and does not list it: it "
        "crashed, or its disk was full, while it created the network"
    )
    return str(Advice(cause, _STEPS))
