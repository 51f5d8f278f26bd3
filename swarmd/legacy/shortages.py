"""Says which resource or constraint keeps a service's tasks pending.

A task's own error has only Docker's words, such as "insufficient resources".  This module remains
for programs that import it from version 0.2.0.  The console shows the leader's problems instead.
"""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from swarmd.console.client import Client, HttpError, Json

#: The leader examines every node for each explanation, so we request few explanations at a time,
#: and cache them.
_MAX_REQUESTS_PER_UPDATE = 5
_CACHE_LIFETIME_S = 30.0


class _CachedPhrase(NamedTuple):
    stamp: object
    at: float
    text: str


class Shortages:
    """Caches a phrase for each service whose tasks find no node."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._known: dict[str, _CachedPhrase] = {}

    async def update(self, stamps: Mapping[str, object], now: float) -> dict[str, str]:
        """Refresh a few phrases, and return all phrases that are known so far, by service id.

        `stamps` maps the id of each waiting service to a cache key of the caller's choice.  If a
        service's cache key has changed, its cached phrase is discarded.
        """
        known = self._known = {k: v for k, v in self._known.items() if stamps.get(k) == v.stamp}
        due = [key for key in stamps if key not in known]
        due += [key for key, entry in known.items() if now - entry.at > _CACHE_LIFETIME_S]
        for key in due[:_MAX_REQUESTS_PER_UPDATE]:
            try:
                found = await self._client.get(f"/swarmd/services/{key}/explain")
            except HttpError as error:
                if error.status != 404:  # removed meanwhile
                    raise
            else:
                known[key] = _CachedPhrase(stamps[key], now, phrase(found["Nodes"]))
        return {key: entry.text for key, entry in known.items()}


def phrase(nodes: Sequence[Json]) -> str:
    """Describe the resources or the constraint that the nodes lack; return "" for other causes.

    `nodes` are from the leader's explanation, in which a *gap* is a requirement that a node does
    not meet.  An example of the result is "no node has 2 GiB of memory free".
    """
    gaps = [[gap for refusal in node["Refusals"] for gap in refusal["Gaps"]] for node in nodes]
    if not gaps or not all(gaps):
        return ""
    # An older leader gives neither Resource nor Constraint.
    lacking_only_resources = [
        node_gaps for node_gaps in gaps if all(gap.get("Resource") for gap in node_gaps)
    ]
    if lacking_only_resources:
        needs = [{_amount(gap) for gap in node_gaps} for node_gaps in lacking_only_resources]
        lacked_by_all = set.intersection(*needs)
        lacked_by_any = set.union(*needs)
        amounts = " and ".join(sorted(lacked_by_all or lacked_by_any))
        if len(nodes) == 1:  # also the task of a global service, which can use no other
            return f"{nodes[0]['Hostname']} does not have {amounts} free"
        qualifier = "" if len(lacking_only_resources) == len(nodes) else "suitable "
        return f"no {qualifier}node has {amounts} free"
    constraints = ({gap.get("Constraint", "") for gap in node_gaps} for node_gaps in gaps)
    unmet = sorted(set.intersection(*constraints) - {""})
    return f"no node meets {' or '.join(unmet)}" if unmet else ""


def _amount(gap: Json) -> str:
    need = str(gap["Need"])
    resource = gap["Resource"]
    if resource == "memory":
        return re.sub(r"(?<=\d)(?=[A-Z])", " ", need) + " of memory"
    return need if resource == "CPU" else f"{need} {resource}"
