"""Encodes the cluster's events as Docker's JSON, and applies the filters of `/events` to them.

Source: moby daemon/events.go (logClusterEvent), daemon/events/filter.go.
"""

from collections.abc import Mapping, Sequence

import msgspec

from swarmd.model.base import Labels
from swarmd.model.labels import has_labels
from swarmd.ports import Timestamp

_SECOND = 10**9
#: Docker has no events of this type, so only a client that filters for the type gets them.
TASK = "task"
#: These filters name an object by a prefix of its id or its name.  Docker does not look at the
#: event's type here, so `container=web` shows the service web, too.
_OBJECT_FILTERS = (
    "config",
    "container",
    "daemon",
    "network",
    "node",
    "plugin",
    "secret",
    "service",
    "volume",
)


class Event(msgspec.Struct, frozen=True, kw_only=True):
    """Something that happened to an object of the cluster."""

    #: node | service | network | secret | config | task
    kind: str
    #: create | update | remove
    action: str
    id: str
    #: The object's `name`.  An update also has `FIELD.old` and `FIELD.new` for what has changed.
    attributes: Labels
    #: cluster time
    time: Timestamp
    #: The object's stack, which clients do not get.
    stack: str = ""


class _Actor(msgspec.Struct, frozen=True):
    id: str = msgspec.field(name="ID")
    attributes: Labels = msgspec.field(name="Attributes")


class _Message(msgspec.Struct, frozen=True):
    type: str = msgspec.field(name="Type")
    action: str = msgspec.field(name="Action")
    actor: _Actor = msgspec.field(name="Actor")
    scope: str = "swarm"
    time: int = 0
    time_nano: int = msgspec.field(name="timeNano", default=0)


def encode(event: Event) -> bytes:
    """Encode an event as one line of JSON, newline included."""
    message = _Message(
        type=event.kind,
        action=event.action,
        actor=_Actor(event.id, dict(sorted(event.attributes.items()))),
        time=event.time // _SECOND,
        time_nano=event.time,
    )
    return msgspec.json.encode(message) + b"\n"


def matches(event: Event, filters: Mapping[str, Sequence[str]]) -> bool:
    """Whether a client with these filters sees the event.

    Unknown keys are ignored, as in Docker.
    """
    object_filters = (*_OBJECT_FILTERS, TASK) if event.kind == TASK else _OBJECT_FILTERS
    return (
        _matches_exactly(filters.get("type"), event.kind)
        and _matches_exactly(filters.get("event"), event.action)
        and _matches_exactly(filters.get("scope"), "swarm")
        and _matches_exactly(filters.get("image"), event.id)
        and all(
            _matches_prefix(filters.get(key), *_list_names(event, key)) for key in object_filters
        )
        and has_labels(event.attributes, filters.get("label", ()))
    )


def _list_names(event: Event, key: str) -> tuple[str, str]:
    """Return the id and the name that the filter `key` compares."""
    if event.kind == TASK and key in ("service", "node"):
        return event.attributes.get(f"{key}.id", ""), event.attributes.get(f"{key}.name", "")
    return event.id, event.attributes.get("name", "")


def _matches_exactly(values: Sequence[str] | None, text: str) -> bool:
    return not values or text in values


def _matches_prefix(values: Sequence[str] | None, *texts: str) -> bool:
    return not values or any(text.startswith(tuple(values)) for text in texts)
