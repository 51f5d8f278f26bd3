"""Finds and filters networks in one list of the cluster's and the engine's networks.

In an engine, a cluster network is a bridge network with a label. swarmd hides that bridge from
lists and refuses to delete it. Only the bridge's exact id or name finds it, so the bridge never
makes another reference ambiguous.
"""

from collections.abc import Sequence

import msgspec

from swarmd.api.read import Filters
from swarmd.errors import AmbiguousError, BadRequestError
from swarmd.lib.golang import moment_ns
from swarmd.model.labels import has_labels
from swarmd.model.names import PREDEFINED_NETWORKS
from swarmd.model.networking.devices import NETWORK_LABEL
from swarmd.model.networking.segments import without_segment
from swarmd.ports import Timestamp
from swarmd.wire.times import parse_rfc3339

#: Networks of every engine that Docker lists for the swarm too.
LISTED_NETWORKS = ("host", "bridge")
#: The engine's networks that a service may be attached to.
SERVICE_NETWORKS = (*LISTED_NETWORKS, "none")


class Seen(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The fields that swarmd reads from a network's JSON."""

    id: str = ""
    name: str = ""
    driver: str = ""
    scope: str = ""
    ingress: bool = False
    config_only: bool = False
    created: str = ""
    labels: dict[str, str] | None = None

    @property
    def stands_for(self) -> str:
        """The id of the cluster network whose bridge this is; empty for any other network."""
        return without_segment((self.labels or {}).get(NETWORK_LABEL, ""))


class Listed(msgspec.Struct, frozen=True, kw_only=True):
    """A network's parsed fields and its complete JSON."""

    seen: Seen
    document: msgspec.Raw

    @property
    def is_hidden(self) -> bool:
        """Whether it is the bridge of a cluster network."""
        return bool(self.seen.stands_for)


def listed(documents: Sequence[bytes | msgspec.Raw]) -> list[Listed]:
    """Parse networks from their JSON documents."""
    return [
        Listed(
            seen=msgspec.json.decode(document, type=Seen),
            document=document if isinstance(document, msgspec.Raw) else msgspec.Raw(document),
        )
        for document in documents
    ]


def resolve(reference: str, networks: Sequence[Listed]) -> Listed | None:
    """Find a network by full id, then name, then id prefix; None if there is none.

    Raises AmbiguousError if several match the name or the prefix.
    """
    for network in networks:
        if network.seen.id == reference:
            return network
    visible = [network for network in networks if not network.is_hidden]
    by_name = [network for network in visible if network.seen.name == reference]
    by_prefix = [network for network in visible if network.seen.id.startswith(reference)]
    hidden = [
        network for network in networks if network.is_hidden and network.seen.name == reference
    ]
    for candidates in (by_name, by_prefix if reference else [], hidden):
        if len(candidates) > 1:
            raise AmbiguousError("network", reference, len(candidates))
        if candidates:
            return candidates[0]
    return None


def is_bridge(network: Listed) -> str:
    """The error message for a user who names the bridge of a cluster network."""
    return (
        f"network {network.seen.name} is this node's bridge of cluster network "
        f"{network.seen.stands_for}; swarmd makes and removes it. Use the cluster network instead"
    )


def matches_labels(seen: Seen, wanted: Sequence[str], unwanted: Sequence[str] = ()) -> bool:
    """Whether all `key` or `key=value` of `wanted` hold, and none of `unwanted`."""
    labels = seen.labels or {}
    return has_labels(labels, wanted) and not any(has_labels(labels, [name]) for name in unwanted)


def prunable(networks: Sequence[Listed], filters: Filters, now: Timestamp) -> list[Seen]:
    """The networks that a prune with these filters removes, unless they are in use.

    Raises BadRequestError for a filter that Docker refuses too.
    """
    if unknown := sorted(filters.keys() - {"label", "label!", "until"}):
        raise BadRequestError(f"invalid filter '{unknown[0]}'")
    until = _parse_until(filters.get("until", ()), now)
    return [
        seen
        for seen in (network.seen for network in networks if not network.is_hidden)
        if not (seen.ingress or seen.config_only or seen.name in PREDEFINED_NETWORKS)
        and matches_labels(seen, filters.get("label", ()), filters.get("label!", ()))
        and (until is None or parse_rfc3339(seen.created) <= until)
    ]


def _parse_until(values: Sequence[str], now: Timestamp) -> Timestamp | None:
    if len(values) > 1:
        raise BadRequestError("more than one until filter specified")
    try:
        return moment_ns(values[0], now) if values else None
    except ValueError as error:
        raise BadRequestError(
            f"invalid value {values[0]!r} of the filter until: give an age such as 24h, or a time "
            "such as 2025-01-31T12:00:00"
        ) from error


def matches(seen: Seen, filters: Filters) -> bool:
    """Whether a list with these filters shows a cluster network.

    As in Docker it counts as dangling whether or not tasks use it.
    """
    kind = "builtin" if seen.name in PREDEFINED_NETWORKS else "custom"
    return all(
        (
            _any_part(filters.get("name"), seen.name),
            _any_part(filters.get("id"), seen.id),
            _any_equal(filters.get("driver"), seen.driver),
            _any_equal(filters.get("scope"), seen.scope),
            _any_equal(filters.get("type"), kind),
            not {"false", "0"} & set(filters.get("dangling", ())),
            matches_labels(seen, filters.get("label", ())),
        )
    )


def _any_equal(values: Sequence[str] | None, text: str) -> bool:
    return not values or text in values


def _any_part(patterns: Sequence[str] | None, text: str) -> bool:
    """Whether a pattern is part of the text; `^` and `$` bind it to an end.

    Docker accepts regular expressions here.  A client could make Python's run forever, unlike Go's,
    so only the anchors are supported.
    """
    return not patterns or any(_is_part(pattern, text) for pattern in patterns)


def _is_part(pattern: str, text: str) -> bool:
    literal = pattern.removeprefix("^").removesuffix("$")
    if pattern.startswith("^") and pattern.endswith("$"):
        return text == literal
    if pattern.startswith("^"):
        return text.startswith(literal)
    if pattern.endswith("$"):
        return text.endswith(literal)
    return literal in text
