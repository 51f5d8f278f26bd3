"""Names what waiting tasks lack.  Their own error is Docker's, such as "insufficient resources".

For programs that import it from version 0.2.0.  The console shows the leader's problems instead.
"""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from swarmd.console.client import Client, HttpError, Json

#: For each explanation the leader examines every node, so they are few and are reused.
_PER_UPDATE = 5
_FRESH_S = 30.0


class _Known(NamedTuple):
    stamp: object
    at: float
    text: str


class Shortages:
    """Caches a phrase for each service whose tasks find no node."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._known: dict[str, _Known] = {}

    async def update(self, stamps: Mapping[str, object], now: float) -> dict[str, str]:
        """The phrases known so far, by service id.  A new stamp discards the service's phrase."""
        known = self._known = {k: v for k, v in self._known.items() if stamps.get(k) == v.stamp}
        due = [key for key in stamps if key not in known]
        due += [key for key, entry in known.items() if now - entry.at > _FRESH_S]
        for key in due[:_PER_UPDATE]:
            try:
                found = await self._client.get(f"/swarmd/services/{key}/explain")
            except HttpError as error:
                if error.status != 404:  # removed meanwhile
                    raise
            else:
                known[key] = _Known(stamps[key], now, phrase(found["Nodes"]))
        return {key: entry.text for key, entry in known.items()}


def phrase(nodes: Sequence[Json]) -> str:
    """The resources or the constraint that an explanation's nodes lack; empty for other causes."""
    gaps = [[gap for refusal in node["Refusals"] for gap in refusal["Gaps"]] for node in nodes]
    if not gaps or not all(gaps):
        return ""
    # An older leader gives neither Resource nor Constraint.
    short = [own for own in gaps if all(gap.get("Resource") for gap in own)]
    if short:
        needs = [{_amount(gap) for gap in own} for own in short]
        amounts = " and ".join(sorted(set.intersection(*needs) or set.union(*needs)))
        if len(nodes) == 1:  # also the task of a global service, which can use no other
            return f"{nodes[0]['Hostname']} does not have {amounts} free"
        return f"no {'' if len(short) == len(nodes) else 'suitable '}node has {amounts} free"
    common = set.intersection(*({gap.get("Constraint", "") for gap in own} for own in gaps))
    unmet = sorted(common - {""})
    return f"no node meets {' or '.join(unmet)}" if unmet else ""


def _amount(gap: Json) -> str:
    need = str(gap["Need"])
    resource = gap["Resource"]
    if resource == "memory":
        return re.sub(r"(?<=\d)(?=[A-Z])", " ", need) + " of memory"
    return need if resource == "CPU" else f"{need} {resource}"
