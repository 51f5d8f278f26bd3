"""Loads the leader's list of problems once for all pages, and filters it for each user."""

from collections.abc import Sequence

from swarmd.console.client import Client, HttpError, Json
from swarmd.lib.advice import Advice, NextStep, decode_advice, is_step_command, list_parts
from swarmd.model.user import Rights
from swarmd.old_errors import drop_rpc_prefix

#: The kind of the console's own entry, which stands in for a list that it cannot load.
_UNKNOWN = "unknown"
#: The page to link to for a problem that has no service, node or stack.
_PAGES = {"managers": "nodes", "network": "nodes", "backup": "volumes"}


async def load(client: Client) -> list[Json]:
    """Load the problems, worst first, each followed by its effects.

    A failure to load is returned as an entry, never as an empty list.
    """
    try:
        problems: list[Json] = await client.get("/swarmd/problems")
    except HttpError as error:
        return [
            dict.fromkeys(("Since", "Follows", "Stack", "ServiceID", "NodeID"), "")
            | {
                "Key": _UNKNOWN,
                "Kind": _UNKNOWN,
                "Severity": "warning",
                "Title": "the problems cannot be listed",
                "Cause": str(error),
                "Command": "swarmd doctor",
            }
        ]
    return problems


def table(listed: Sequence[Json], rights: Rights) -> dict[str, Json]:
    """Return the rows that a user sees.

    The first problem of a node or service is keyed by that object's id, and the others by their
    own keys.
    """
    visible = {
        problem["Key"]: problem
        for problem in listed
        if problem["Kind"] == _UNKNOWN or rights.sees_problem(problem["Kind"], problem["Stack"])
    }
    rows: dict[str, Json] = {}
    for key, problem in visible.items():
        page, target = _target(problem)
        is_keyed_by_object = page in ("nodes", "services") and target and target not in rows
        advice = decode_advice(problem) or Advice(problem["Cause"])
        if not rights.sees_cause(problem["Kind"], problem["ServiceID"]):
            advice = Advice("")
        rows[target if is_keyed_by_object else key] = {
            "key": key,
            "rank": len(rows),
            "kind": problem["Kind"],
            "severity": problem["Severity"],
            "text": problem["Title"],
            "verdict": problem.get("Verdict", "") if rights.sees_verdict(problem["Stack"]) else "",
            "cause": drop_rpc_prefix(advice.cause),
            "steps": [_describe_step(step, rights) for step in advice.steps],
            "command": problem["Command"],
            "isCommandInSteps": is_step_command(problem["Command"], advice.steps),
            "since": problem["Since"],
            "follows": problem["Follows"] if problem["Follows"] in visible else "",
            "stack": problem["Stack"],
            "page": page,
            "target": target,
        }
    return rows


def _describe_step(step: NextStep, rights: Rights) -> Json:
    if not rights.is_root:
        step = _leave_to_administrator(step)._replace(
            then=[_leave_to_administrator(part) for part in step.then]
        )
    first, *later = (
        {
            "text": words + part.place,
            "purpose": part.purpose,
            "args": part.args,
            "command": part.command,
            "line": part.line,
            "cost": part.cost,
            "losesData": part.loses_data,
        }
        for words, part in list_parts(step)
    )
    return {**first, "then": later}


def _leave_to_administrator(step: NextStep) -> NextStep:
    """Move a command that needs an administrator into the words, so that it gets no button."""
    if not step.needs_administrator:
        return step
    purpose = f"ask an administrator to {step.purpose} with `{step.line}`"
    return step._replace(purpose=purpose, args=())


def _target(problem: Json) -> tuple[str, str]:
    """The page that tells more, and the id of its object.  Either may be empty."""
    for page, field in (("services", "ServiceID"), ("nodes", "NodeID"), ("stacks", "Stack")):
        if problem[field]:
            return page, problem[field]
    return _PAGES.get(problem["Kind"], ""), ""
