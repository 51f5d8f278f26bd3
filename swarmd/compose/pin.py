"""Reads the key `x-swarmd-swarm`, which lists the only swarms that a project may be deployed to.

The key is read apart from the rest of the files, because it is needed before any swarm is
contacted.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from swarmd.compose.reading.document import Document, Place, parse
from swarmd.compose.reading.interpolate import interpolate

PIN_KEY = "x-swarmd-swarm"
_SIMILAR_KEY = r"x-swarmd?[-_.]swarms?"


class Pin(NamedTuple):
    """The only swarms that a project may be deployed to."""

    #: The names of the swarms, in the order in which a release reaches them.
    swarms: tuple[str, ...]
    #: Where the pin is written, as FILE:LINE.
    location: str

    def __str__(self) -> str:
        return f"{self.location} pins the project to {' and '.join(self.swarms)}"


def read_pin(texts: Mapping[str, str], variables: Mapping[str, str]) -> Pin | None:
    """Return the pin of the last file that has one, unless a later file resets it.

    Raises ComposeError.
    """
    pinning_document = None
    for file, text in texts.items():
        if "x-swarm" not in text:
            continue
        for document in parse(file, text, is_compose=True):
            _refuse_misspelt(document)
            _refuse_misplaced(document)
            if PIN_KEY in document.values:
                pinning_document = document
            elif (PIN_KEY,) in document.erased:
                pinning_document = None
    return _parse_pin(pinning_document, variables) if pinning_document else None


def _parse_pin(document: Document, variables: Mapping[str, str]) -> Pin:
    place = Place(document, (PIN_KEY,))
    value = interpolate(document.values[PIN_KEY], place, variables)
    names = value if isinstance(value, list) else [value]
    if not names or not all(name and isinstance(name, str) for name in names):
        raise place.refusal("write the name of a swarm, or a list such as [staging, production]")
    location = f"{document.name}:{document.line(place.path)}"
    return Pin(tuple(dict.fromkeys(map(str, names))), location)


def _refuse_misspelt(document: Document) -> None:
    for key, value in document.values.items():
        spellings = [f"{key}.{inner}" for inner in value] if isinstance(value, dict) else [key]
        if key != PIN_KEY and any(re.fullmatch(_SIMILAR_KEY, text) for text in spellings):
            raise Place(document, (key,)).refusal(f"to pin the project, write `{PIN_KEY}: NAME`")


def _refuse_misplaced(document: Document) -> None:
    services = document.values.get("services")
    if not isinstance(services, dict):
        return
    for name, service in services.items():
        if isinstance(service, dict) and PIN_KEY in service:
            place = Place(document, ("services", name, PIN_KEY))
            raise place.refusal("it pins the whole project: move it to the top of the file")
