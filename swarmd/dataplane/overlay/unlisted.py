"""Recognises a network that the engine keeps without listing it, and that conflicts with ours.

The engine's bridge driver writes a network down before the engine itself does.  An engine that is
killed between the two, or whose disk is full then, keeps the network's bridge and subnet for ever:
no call of its API can name it, and a restart brings it back.  (libnetwork of engine 28.5:
`Controller.NewNetwork`, `driver.CreateNetwork`.)
"""

import re
from typing import NamedTuple

#: The driver's words for a network that has the bridge's name or part of the subnet already.
_CONFLICT = re.compile(r"conflicts with network ([0-9a-f]{64}) .*")
_SHORT = 12


class Conflict(NamedTuple):
    """The conflicting network that the engine's driver reports."""

    #: the other network's
    engine_id: str
    #: the error text without the driver's random id, so it is the same at each attempt
    words: str


def conflict(refusal: str) -> Conflict | None:
    """Parse the conflict in the engine's error; None if the create failed for another reason."""
    found = _CONFLICT.search(refusal)
    return Conflict(found[1], found[0]) if found else None


def unlisted_words(engine_id: str) -> str:
    """What happened, and how the administrator repairs it: swarmd does not touch the engine's files."""
    return (
        f"the engine keeps network {engine_id[:_SHORT]} and does not list it: it crashed, or its disk "
        "was full, while it created the network. Restart the engine. If that does not help, stop it "
        "(systemctl stop docker.socket docker), remove "
        "network/files/local-kv.db from its data root and start it (networks that are not the "
        "swarm's have to be created again)"
    )
