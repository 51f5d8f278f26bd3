"""Offers the apps of the operator's catalogue.  A browser can only choose among their names."""

import asyncio
import logging
import tempfile
from typing import Annotated, Literal

import msgspec

from swarmd.apps import catalogue
from swarmd.console.client import Client, HttpError, Json
from swarmd.console.stacks import PLANNER_TIMEOUT_S, run_planner
from swarmd.errors import SwarmError
from swarmd.model.user import User

log = logging.getLogger(__name__)

type Step = Literal["form", "plan", "apply"]

#: An installation pulls images.
_INSTALL_TIMEOUT_S = 1800


class Form(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What a user has entered so far."""

    template: str
    stack: str = ""
    domain: str = ""
    node: str = ""
    settings: dict[str, str] = {}
    #: the grants that the user has agreed to
    allowed: tuple[str, ...] = ()
    #: identifies the plan that the user has seen: its Unix time and its hash
    version: Annotated[str, msgspec.Meta(pattern=r"\A([0-9]{1,10}-[0-9a-f]{64})?\Z")] = ""


class Apps:
    """The catalogue at `source`, which is empty if the console has none."""

    def __init__(self, source: str) -> None:
        self.source = source
        self._fetch_lock = asyncio.Lock()

    async def list_templates(self) -> list[Json]:
        """List what the templates say about themselves."""
        return [
            {"id": entry.name, "problem": entry.problem, **msgspec.structs.asdict(entry.meta)}
            for entry in await self._load_entries()
        ]

    async def run(self, step: Step, client: Client, user: User, form: Form) -> Json:
        """Run a step of `installer`, in a process of its own because a template is untrusted."""
        entries = {entry.name: entry for entry in await self._load_entries()}
        if form.template not in entries:
            raise HttpError(404, "The catalogue has no such app. Reload the page.")
        job = {"app": {"step": step, "entry": entries[form.template], **msgspec.to_builtins(form)}}
        timeout_s = _INSTALL_TIMEOUT_S if step == "apply" else PLANNER_TIMEOUT_S
        with tempfile.TemporaryDirectory(prefix="swarmd-app-") as folder:
            output = await run_planner(client, job, folder, timeout_s)
        if output["plan"] is None:
            raise HttpError(400, output["notes"][-1])
        if step == "apply":
            log.info("%s installed %s as the stack %s", user.name, form.template, form.stack)
        return {**output["plan"], "notes": "\n".join(dict.fromkeys(output["notes"]))}

    async def _load_entries(self) -> list[catalogue.Entry]:
        if not self.source:
            raise HttpError(404, "This console offers no apps. Start it with --catalogue.")
        try:
            async with self._fetch_lock:
                return await asyncio.to_thread(catalogue.search, self.source, ())
        except (SwarmError, OSError) as error:
            raise HttpError(502, f"The catalogue cannot be read: {error}") from error
