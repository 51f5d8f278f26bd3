"""Lets a user decide about a replica's lost data: accept the loss, or return to that data.

A *problem* is an entry in the leader's list of what is wrong, and it advises *steps*, which are
commands.  The console takes a step only if a problem advises that step at that moment.  A plan's
version is a digest of the advising problems.  So if another loss occurs after the user saw the
plan, the version differs, and the plan is refused.
"""

import hashlib
import logging
from urllib.parse import quote

import msgspec

from swarmd.console.client import Client, HttpError, Json
from swarmd.lib.advice import NextStep, decode_advice
from swarmd.model.user import User

log = logging.getLogger(__name__)


class Decision(msgspec.Struct, frozen=True, kw_only=True):
    """What a page asks for."""

    #: The command-line arguments of the advised step.
    args: tuple[str, ...]
    version: str = ""


async def plan(client: Client, _user: User, decision: Decision) -> Json:
    """Return the titles of the problems that advise the step, and what the step would cost."""
    _build_request(decision)  # This refuses a step that the console cannot take.
    advising = [
        (problem, step)
        for problem in await client.get("/swarmd/problems")
        if (step := _find_step(problem, decision))
    ]
    if not advising:
        raise HttpError(409, "This step is no longer advised. Close this dialog to see why.")
    facts = [(problem["Key"], problem["Title"]) for problem, _ in advising]
    return {
        "differences": [],
        "notes": "",
        "titles": [problem["Title"] for problem, _ in advising],
        "costs": list(dict.fromkeys(step.cost for _, step in advising if step.cost)),
        "version": hashlib.sha256(msgspec.json.encode(facts)).hexdigest(),
    }


async def apply(client: Client, user: User, decision: Decision) -> None:
    """Take a step that was planned."""
    if not decision.version:
        raise HttpError(400, "Plan the change first, and send the plan's version.")
    if (await plan(client, user, decision))["version"] != decision.version:
        raise HttpError(409, "The problem has changed since this plan. Cancel and start again.")
    path, node = _build_request(decision)
    if node:
        await client.post(f"{path}/return", query={"node": node})
    else:
        await client.delete(path)
    log.info("%s ran %s", user.name, " ".join(decision.args))


def _build_request(decision: Decision) -> tuple[str, str]:
    """Return the API path of the loss, and the node to return to or "".  Raises HttpError."""
    match decision.args:
        case ("swarmd", "volume", "accept-loss", slot):
            node = ""
        case ("swarmd", "volume", "return", slot, node) if node:
            pass
        case _:
            raise HttpError(400, "The console cannot take this step. Run it in a shell.")
    return f"/swarmd/losses/{quote(slot, safe='')}", node


def _find_step(problem: Json, decision: Decision) -> NextStep | None:
    advice = decode_advice(problem)
    steps = advice.steps if advice else ()
    parts = (part for step in steps for part in (step, *step.then))
    return next((part for part in parts if part.args == decision.args), None)
