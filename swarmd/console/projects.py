"""Deploys uploaded Compose files to a *project*: a stack that `swarmd up` has created.

This code runs in the child process of `planner`, and takes the same steps as `up`.  To apply a
plan, this module makes the plan again, and goes on only if the new plan is the same as the one that
the user has seen.
"""

import contextlib
import hashlib
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from swarmd.client.http import Client, Json
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.project.mounts import find_uses, show_path
from swarmd.compose.reading.interpolate import UNSET_NOTE
from swarmd.console.stacks import PROJECT_VERSION
from swarmd.deploy.inputs import describe_undone_edits
from swarmd.deploy.messages import SILENT
from swarmd.deploy.pipeline import ProjectPlan, plan_project
from swarmd.deploy.project import Asked, NoProjectError, Project, find
from swarmd.deploy.request import Request
from swarmd.deploy.sources import DeployedProject
from swarmd.errors import PreconditionError
from swarmd.model.deployment.project import Source
from swarmd.model.storage.volumes import Spec
from swarmd.model.storage.writers import is_within

_EXECUTABLE = 0o111


def run(client: Client, job: Json, deployed: DeployedProject, warn: Callable[[str], None]) -> Json:
    """Plan the upload in the current directory; with the job's `version`, deploy it."""
    stack = job["stack"]
    file = Path(job["file"])
    if deployed.source is not Source.FILES:
        raise PreconditionError(
            f"{stack} {deployed.describe_source()}, and an upload would replace that. To do so, "
            "run `swarmd up --replace`."
        )
    request = Request(no_build=True, remove_orphans=job["prune"], deployed=deployed)
    plan = plan_project(client, _find_project(stack, file, warn), request, warn)
    if problems := list(_list_gaps(plan)):
        raise PreconditionError("\n".join(problems))
    if undone := describe_undone_edits(plan):
        warn(f"{undone[0].upper()}{undone[1:]}")
    for warning in plan.list_warnings():
        warn(warning)
    differences = plan.preview(warn).outcome()["Differences"]
    version = compute_version(differences)
    if not job["version"]:
        lines = list(plan.describe())
        return {"ID": version, "Differences": differences, "Lines": lines}
    if job["version"] != version:
        raise PreconditionError("The stack has changed since this plan. Show the plan again.")
    plan.keep_volume_warnings().apply((), SILENT)
    return {}


def _find_project(stack: str, file: Path, warn: Callable[[str], None]) -> Project:
    """Find the project as `up` would in the chosen file's folder, if that file comes first there.

    Otherwise the project consists of the chosen file alone.
    """
    root = Path.cwd().resolve()
    with contextlib.suppress(NoProjectError):
        project = find(Asked(directory=str(file.parent), name=stack), {}, warn, root=root)
        if Path(next(iter(project.texts))).resolve() == file.resolve():
            return project
    return find(Asked(files=[str(file)], name=stack), {}, warn, root=root)


def compute_version(differences: list[Json]) -> str:
    """Hash the changes that a user agrees to.

    This leaves out the nodes of tasks, which are only a forecast, and the versions of folders,
    which depend on the times of their files.
    """
    changes = sorted(
        [difference[key] for key in ("Kind", "Name", "Action")]
        + [str(field) for field in difference["Fields"] if not field["Field"].startswith("files.")]
        for difference in differences
        if difference["Action"]
    )
    return PROJECT_VERSION + hashlib.sha256(msgspec.json.encode(changes)).hexdigest()


def _list_gaps(plan: ProjectPlan) -> Iterator[str]:
    """Yield what the project's folder has, and an upload lacks: variables, files and their modes."""
    loaded = plan.project.load()[0]
    deployed = plan.data.swarm.services
    for note in loaded.notes:
        if note.text.endswith(UNSET_NOTE):
            yield f"{note.text.removesuffix(UNSET_NOTE)}is not set: upload the .env too."
    for path, uses in find_uses(loaded).items():
        targets = (
            (use.mount["target"], deployed.get(name_in(plan.project.name, use.name)))
            for use in uses
        )
        is_uploaded = any(
            is_within(name, target)
            for target, spec in targets
            if spec
            for name in _list_modes(spec)
        )
        if is_uploaded and not os.path.lexists(path):
            yield f"The project mounts {show_path(loaded, path)}: upload that too."
    services: Mapping[str, Spec] = plan.specs.services
    changed = plan.folders.list_changed()
    for name in services.keys() & deployed.keys():
        old_modes = _list_modes(deployed[name])
        new_modes = _list_modes(services[name])
        for target in old_modes.keys() & new_modes.keys():
            lost_mode_bits = old_modes[target] & ~new_modes[target]
            if lost_mode_bits & _EXECUTABLE:
                changed.append(target)
        # A file that was deployed as a secret would now become a config.
        old_secrets = _list_modes(deployed[name], ["Secrets"]).keys()
        new_configs = _list_modes(services[name], ["Configs"]).keys()
        changed += old_secrets & new_configs
    for name in sorted(changed):
        yield f"An upload has no owners and modes, which {name} needs: deploy it with `swarmd up`."


def _list_modes(spec: Spec, kinds: Sequence[str] = ("Configs", "Secrets")) -> dict[str, int]:
    """The modes of a service's configs and secrets, by their paths."""
    container = spec["TaskTemplate"]["ContainerSpec"]
    references = (reference for kind in kinds for reference in container.get(kind, ()))
    return {ref["File"]["Name"]: ref["File"].get("Mode", 0) for ref in references if "File" in ref}
