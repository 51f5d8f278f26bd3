"""Describes, plans and installs an app from a template, in the child process of `planner`.

A saved plan can neither pull images nor fill volumes.  So an installation makes the plan again, and
goes on only if the new plan is the same as the one that the user has seen.
"""

import hashlib
import re
from collections.abc import Callable
from dataclasses import replace

import msgspec

from swarmd.apps.catalogue import Entry
from swarmd.apps.convert import convert
from swarmd.apps.install import App, AppPlan, Choices, new_app, plan_app
from swarmd.apps.template import parse
from swarmd.apps.values import is_password
from swarmd.client.http import Client, Json
from swarmd.deploy.messages import SILENT
from swarmd.deploy.request import Request
from swarmd.errors import InvalidArgumentError, NotPermittedError, PreconditionError, SwarmError

#: Rewrites advice for the command line as advice for the form.
_FORM_ADVICE = {
    r"add --domain HOST": "fill in the domain",
    r"add --set (\S+)=(?:VALUE|HASH)": r"fill in \1",
    r"--set (\S+)=(?:VALUE|HASH)": r"\1",
    r"^--domain takes": "the domain must be",
    r"give --name": "use",
    r"another --name": "another name",
}


def run(client: Client, job: Json, warn: Callable[[str], None]) -> Json:
    """Run a job, which has a `step`, an `entry` and the fields of `apps.Form`."""
    entry = msgspec.convert(job["entry"], Entry)
    if job["step"] == "form":
        return {"parameters": _list_parameters(entry)}
    try:
        request = Request(node=job["node"] or None)
        app = _configure(entry, job)
        with plan_app(client, app, request, lambda text: warn(_reword(text))) as plan:
            return _apply(plan, job, warn) if job["step"] == "apply" else _describe(plan, warn)
    except SwarmError as error:
        raise InvalidArgumentError(_reword(str(error))) from error


def _reword(message: str) -> str:
    for pattern, advice in _FORM_ADVICE.items():
        message = re.sub(pattern, advice, message)
    return message


def _list_parameters(entry: Entry) -> list[Json]:
    """List the form's parameters, without aliases, so that it asks only once for each value."""
    template = parse(entry)
    aliases = {f"${{{name}}}" for name in template.variables}
    return [
        {"name": name, "default": default, "isPassword": is_password(template, name)}
        for name, default in template.list_parameters().items()
        if name in template.variables or default not in aliases
    ]


def _configure(entry: Entry, job: Json) -> App:
    """Configure the app.

    An installation uses its plan's time, since `${timestamp}` may be used.
    """
    app = new_app(entry, job["stack"], Choices(domain=job["domain"], settings=job["settings"]))
    if not job["version"]:
        return app
    record = msgspec.structs.replace(app.record, installed_at=int(job["version"].partition("-")[0]))
    return replace(app, record=record, project=convert(parse(entry), record))


def _describe(plan: AppPlan, warn: Callable[[str], None]) -> Json:
    if forbidden := [need.description for need in plan.needs if not need.grant]:
        advice = "Replace that with the --override of `swarmd app install`."
        raise NotPermittedError("\n".join([*forbidden, advice]))
    for warning in plan.project.list_warnings():
        warn(warning)
    lines = list(plan.project.describe())
    return {
        "differences": plan.outcome["Differences"],
        "lines": lines,
        "needs": [need._asdict() for need in plan.needs],
        "version": _compute_version(plan, lines),
    }


def _apply(plan: AppPlan, job: Json, warn: Callable[[str], None]) -> Json:
    if job["version"] != _compute_version(plan, list(plan.project.describe())):
        raise PreconditionError(
            "The app or the swarm has changed since this plan. Go back, and show the plan again."
        )
    plan.deploy(job["allowed"], SILENT._replace(warn=warn))
    return {}


def _compute_version(plan: AppPlan, lines: list[str]) -> str:
    """Hash all that the user agrees to.  The nodes of tasks are only a forecast.

    A folder's version depends on when its files were written; the record covers their content.
    """
    app = plan.app
    keys = ("Kind", "Name", "Action")
    changes = sorted(
        [difference[key] for key in keys]
        + [str(field) for field in difference["Fields"] if not field["Field"].startswith("files.")]
        for difference in plan.outcome["Differences"]
        if difference["Action"]
    )
    agreed = [app.record, app.passwords, sorted(plan.needs), changes, lines]
    digest = hashlib.sha256(msgspec.json.encode(agreed, order="deterministic")).hexdigest()
    return f"{app.record.installed_at}-{digest}"
