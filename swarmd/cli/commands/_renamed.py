"""Refuses to start a project on empty volumes just because its folder has got another name."""

from pathlib import Path
from typing import cast

from swarmd.client.http import Client, Json, path
from swarmd.compose.project.adoption import find_namesakes
from swarmd.deploy.facts import fetch_project
from swarmd.deploy.pipeline import ProjectPlan
from swarmd.errors import PreconditionError
from swarmd.lib.advice import NextStep
from swarmd.model.deployment.project import Source


def check_not_renamed(client: Client, plan: ProjectPlan) -> ProjectPlan:
    """Return the plan, unless another project seems to be this one.  Raises PreconditionError."""
    project = plan.project
    if not project.is_named_after_folder or project.root or plan.take_over:
        return plan
    for stack, copies in find_namesakes(plan.specs, plan.data.swarm).items():
        is_down = all(copy["State"] == "orphan" for copy in copies)
        if (is_down and _had_services(client, stack, plan)) or _has_lost_its_folder(
            client, stack, plan
        ):
            names = ", ".join(dict.fromkeys(copy["Name"] for copy in copies))
            raise PreconditionError(
                f"{project.name} would start empty, but may be the project {stack} in a renamed "
                f"folder, whose data is in {names}"
            ).with_steps(
                NextStep(
                    f"to go on with that data, add `name: {stack}` to the top of the file",
                    then=(NextStep("deploy it", ("swarmd", "up")),),
                ),
                NextStep(
                    "start empty, if they are two projects",
                    ("swarmd", "up", "-p", project.name),
                    "only this first time needs the name",
                ),
            )
    return plan


def _had_services(client: Client, stack: str, plan: ProjectPlan) -> bool:
    """Whether the stack last had all of the plan's services, or has no revision that would tell.

    Many projects that have nothing else in common call a volume `data`.
    """
    target = path("swarmd", "stacks", stack, "revisions")
    revisions = cast("list[Json]", client.find(target) or [])
    numbers = [revision["Number"] for revision in revisions if not revision.get("IsEmpty")]
    if not numbers:
        return True
    objects = client.get(f"{target}/{numbers[-1]}")["Objects"]
    had = {one["Name"] for one in objects if one["Kind"] == "service"}
    return all(stack + name.removeprefix(plan.project.name) in had for name in plan.specs.services)


def _has_lost_its_folder(client: Client, stack: str, plan: ProjectPlan) -> bool:
    """Whether the stack has all of the plan's services, from folders that do not exist here."""
    deployed = fetch_project(client, stack)
    names = (stack + name.removeprefix(plan.project.name) for name in plan.specs.services)
    folders = [deployed.folders.get(name) for name in names]
    is_from_files = deployed.source is Source.FILES
    return is_from_files and all(folder and not Path(folder).exists() for folder in folders)
