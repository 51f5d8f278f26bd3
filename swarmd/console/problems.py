"""The leader's list of problems.  It is loaded once for all pages, so each user's share is cut here."""

from collections.abc import Sequence

from swarmd.console.client import Client, HttpError, Json
from swarmd.model.user import Rights

#: The kind of the console's own entry, which stands in for a list that it cannot load.
_UNKNOWN = "unknown"
_TOO_OLD = "the swarmd of this manager or of the leader is too old: upgrade it on all managers"
#: Where a problem of no service, node or stack leads.
_PAGES = {"managers": "nodes", "network": "nodes", "backup": "volumes"}


async def load(client: Client) -> list[Json]:
    """The worst first, each followed by its effects.  A failure is an entry, never an empty list."""
    try:
        found: list[Json] = await client.get("/swarmd/problems")
    except HttpError as error:
        is_old = error.status == 404
        return [
            dict.fromkeys(("Since", "Follows", "Stack", "ServiceID", "NodeID"), "")
            | {
                "Key": _UNKNOWN,
                "Kind": _UNKNOWN,
                "Severity": "warning",
                "Title": "the problems cannot be listed",
                "Cause": _TOO_OLD if is_old else str(error),
                "Command": "swarmd doctor",
            }
        ]
    return found


def table(listed: Sequence[Json], rights: Rights) -> dict[str, Json]:
    """The rows that a user sees.  The first problem of a node or service has that object's id."""
    seen = {
        one["Key"]: one
        for one in listed
        if one["Kind"] == _UNKNOWN or rights.sees_problem(one["Kind"], one["Stack"])
    }
    rows: dict[str, Json] = {}
    for key, one in seen.items():
        page, target = _target(one)
        has_id = page in ("nodes", "services") and target and target not in rows
        rows[target if has_id else key] = {
            "key": key,
            "rank": len(rows),
            "kind": one["Kind"],
            "severity": one["Severity"],
            "text": one["Title"],
            "cause": one["Cause"] if rights.sees_cause(one["Kind"], one["ServiceID"]) else "",
            "command": one["Command"],
            "since": one["Since"],
            "follows": one["Follows"] if one["Follows"] in seen else "",
            "stack": one["Stack"],
            "page": page,
            "target": target,
        }
    return rows


def _target(problem: Json) -> tuple[str, str]:
    """The page that tells more, and the id of its object.  Either may be empty."""
    for page, field in (("services", "ServiceID"), ("nodes", "NodeID"), ("stacks", "Stack")):
        if problem[field]:
            return page, problem[field]
    return _PAGES.get(problem["Kind"], ""), ""
