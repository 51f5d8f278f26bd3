"""Plans and applies *chores*: changes of a whole stack, such as a stop, an edit or a removal.

This code runs in the child process of `planner`, which has limits on memory and time.  To apply a
change, this module makes the plan a second time, and goes on only if the new plan is the same as
the one that the user has seen.
"""

import graphlib
import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

import msgspec

from swarmd.client.http import ApiError, Client, Json, filters, path
from swarmd.client.planned import PlannedClient
from swarmd.client.polling import poll
from swarmd.compose.dialects.relations import name_in
from swarmd.console._compose_text import set_value
from swarmd.console._repository import has_repository
from swarmd.console.applications import Chore, ServiceEdit, identify_files
from swarmd.console.projects import compute_version
from swarmd.defaults import STOP_GRACE
from swarmd.deploy.down import external_objects
from swarmd.deploy.messages import SILENT
from swarmd.deploy.pipeline import ProjectPlan
from swarmd.deploy.protect import apply_protection, end_protection, plan_protection, try_copies
from swarmd.deploy.remove import name_of, remove_all
from swarmd.deploy.request import PULL_IF_ALLOWED, Request
from swarmd.deploy.revision import DeploymentClient, fetch_progress, terms_of
from swarmd.deploy.sources import DeployedProject, decode_project
from swarmd.deploy.stored import Edit, load_stored, plan_stored
from swarmd.deploy.wording import FileNames, word_differences, word_plan
from swarmd.errors import BadRequestError, PreconditionError
from swarmd.model.deployment.project import Source
from swarmd.model.names import NAMESPACE_LABEL, STACK_IMAGE_LABEL
from swarmd.model.need_words import describe_need
from swarmd.model.settings import (
    BACKUP,
    BACKUP_COMMAND,
    DEPENDS_ON,
    DEPENDS_ON_OPTIONAL,
    is_one_off,
)
from swarmd.model.spec import SECOND
from swarmd.model.storage.credentials import KEY_ID
from swarmd.model.storage.protection import Options

#: The kinds of objects in a stack, in the order of their removal.
_KINDS = ("service", "secret", "config", "network")
_POLL_INTERVAL_S = 0.3
#: The fields that a plan shows for a new number of replicas.
_REPLICA_FIELDS = frozenset({"deploy.replicas"})
#: The fields that a plan shows for a new image.
_IMAGE_FIELDS = frozenset({"image", f"deploy.labels.{STACK_IMAGE_LABEL}"})


@dataclass(frozen=True, kw_only=True)
class _Plan:
    #: Carries out the plan.  It may return a list of sentences for the user.
    apply: Callable[[], object]
    risks: Sequence[str] = ()
    lines: Sequence[str] = ()
    differences: Sequence[Json] = ()
    #: further fields for the page
    extras: Json = field(default_factory=dict)
    #: What the user agrees to.  The plan's version is a hash of it.
    terms: object


def run(client: Client, job: Json) -> Json:
    """Return the plan of a `Chore`; with its `version`, apply it.  Raises SwarmError."""
    chore = msgspec.convert(job, Chore)
    plan = _PLANNERS[chore.action](client, chore)
    version = hashlib.sha256(
        msgspec.json.encode([chore.action, plan.terms], order="sorted")
    ).hexdigest()
    if not chore.version:
        shown = {"lines": plan.lines, "differences": plan.differences, **plan.extras}
        return {**shown, "risks": list(dict.fromkeys(plan.risks)), "version": version}
    if chore.version != version:
        raise PreconditionError("The stack has changed since this plan. Show the plan again.")
    result = plan.apply()
    return {"lines": result if isinstance(result, list) else []}


def _fetch_project(client: Client, stack: str) -> DeployedProject:
    project = client.get(path("swarmd", "stacks", stack, "project"), {"files": "1"})
    return decode_project(project)


def _list_members(client: Client, stack: str, kind: str) -> list[Json]:
    return client.list(f"/{kind}s", filters({"label": [f"{NAMESPACE_LABEL}={stack}"]}))


def _plan_deployment(client: Client, chore: Chore) -> _Plan:
    deployed = _fetch_project(client, chore.stack)
    is_edit = chore.action == "edit"
    if is_edit and chore.base != identify_files(deployed):
        raise PreconditionError(
            "Other files were deployed since you began. Close this dialog to compare them."
        )
    edit = Edit(texts=chore.texts, variables=chore.variables) if is_edit else Edit()
    pull = "" if is_edit else PULL_IF_ALLOWED
    warnings = list[str]()
    request = Request(deployed=deployed, pull=pull, remove_orphans=is_edit)
    plan = plan_stored(client, chore.stack, edit, request, warnings.append)
    outcome = plan.preview(warnings.append).outcome(needs_of=chore.stack)
    message = "edited in the console" if is_edit else "pulled in the console"
    return _describe_deployment(plan, outcome, warnings, message)


def _describe_deployment(
    plan: ProjectPlan, outcome: Json, warnings: Sequence[str], message: str
) -> _Plan:
    differences = outcome["Differences"]
    # Somebody with fewer rights may have stored files that were never deployed.
    needs = (
        f"{need['Object']} gets access beyond its stack: "
        + (need["Grant"] or describe_need(need["Field"], ""))
        for need in outcome["Needs"]
    )
    worded = word_plan(plan, [*plan.list_warnings(), *warnings, *needs])
    return _Plan(
        risks=worded.risks,
        lines=worded.lines,
        differences=word_differences(FileNames.from_plan(plan), differences),
        terms=compute_version(differences),
        apply=lambda: plan.apply(terms_of(message, is_atomic=False, timeout=0), SILENT),
    )


def _plan_service_edit(client: Client, chore: Chore) -> _Plan:
    """Deploy the files with one new value.  Raises SwarmError if that would change anything else."""
    if (change := chore.service_edit) is None:
        raise BadRequestError("name the service and its new value")
    deployed = _fetch_project(client, chore.stack)
    edit = Edit(texts=_write_value(chore.stack, deployed, change))
    _check_grants(client, chore.stack)
    # A new deployment would end the leader's watch over this one, and with it the automatic
    # rollback.
    if open_revision := (fetch_progress(client, chore.stack) or {}).get("Revision"):
        raise PreconditionError(
            f"the deployment of revision {open_revision['Number']} has not ended yet"
        )
    warnings = list[str]()
    plan = plan_stored(client, chore.stack, edit, Request(deployed=deployed), warnings.append)
    outcome = plan.preview(warnings.append).outcome(needs_of=chore.stack)
    _check_only_change(plan, outcome["Differences"], change)
    verb = "updated" if isinstance(change.value, str) else "scaled"
    deployment = _describe_deployment(
        plan, outcome, warnings, f"{change.service} {verb} in the console"
    )
    return replace(deployment, extras={"editedFile": min(edit.texts)})


def _write_value(stack: str, deployed: DeployedProject, change: ServiceEdit) -> dict[str, str]:
    if deployed.source is not Source.FILES:
        raise PreconditionError(f"{stack} {deployed.describe_source()}")
    if deployed.inputs is None or (loaded := load_stored(stack, deployed)) is None:
        raise PreconditionError("the swarm keeps only a project of `swarmd up` ready to deploy")
    services = loaded.written["services"]
    name = next((name for name in services if name_in(stack, name) == change.service), None)
    if name is None:
        raise PreconditionError(f"they do not deploy {change.service}")
    if isinstance(change.value, int):
        scale = ("services", name, "scale")
        has_scale = any(document.depth(scale) == len(scale) for document in loaded.documents)
        key = ["scale"] if has_scale else ["deploy", "replicas"]
    elif "build" in services[name]:
        raise PreconditionError(f"they build the image of {name}")
    else:
        key = ["image"]
    main = deployed.inputs.main_files
    # The main files go last, because `set_value` lets a later file override an earlier one.
    files = sorted(deployed.files, key=lambda file: file.name in main)
    texts = {file.name: file.text for file in files}
    return set_value(texts, ["services", name, *key], change.value)


def _check_grants(client: Client, stack: str) -> None:
    """Raise PreconditionError unless the user has the grants for all services of the stack.

    Scaling needs no grant, but the leader trusts only the files of a user who may remove the
    services.
    """
    if not client.is_limited():
        return
    planned = PlannedClient(client.host)
    for service in _list_members(client, stack, "service"):
        try:
            planned.delete(path("services", service["ID"]))
        except ApiError as error:
            if error.status != 403:
                raise
            raise PreconditionError(f"{name_of(service)} needs grants that you lack") from error


def _check_only_change(plan: ProjectPlan, differences: Sequence[Json], change: ServiceEdit) -> None:
    name = change.service
    if (spec := plan.specs.services.get(name)) is None:
        raise PreconditionError(f"they do not deploy {name}")
    if isinstance(change.value, str):
        expected_fields = _IMAGE_FIELDS
        is_effective = spec["Labels"][STACK_IMAGE_LABEL] == change.value
    else:
        expected_fields = _REPLICA_FIELDS
        is_effective = spec["Mode"].get("Replicated", {}).get("Replicas") == change.value
    if not is_effective:
        raise PreconditionError("another of their settings would override the new one")
    if plan.tasks.starts_services:
        raise PreconditionError("deploying them would also start what has stopped")
    other_changes = list[str]()
    for difference in differences:
        if (difference["Kind"], difference["Name"], difference["Action"]) == (
            "service",
            name,
            "update",
        ):
            keys = {changed["Field"] for changed in difference["Fields"]}
            other_changes += (f"{key} of {name}" for key in sorted(keys - expected_fields))
        elif difference["Action"]:
            other_changes.append(difference["Name"])
    if other_changes:
        raise PreconditionError(f"deploying them would also change {', '.join(other_changes)}")


def _list_dependencies(service: Json) -> list[str]:
    texts = (
        service["Spec"]["Labels"].get(label, "") for label in (DEPENDS_ON, DEPENDS_ON_OPTIONAL)
    )
    return [need.partition(":")[0] for text in texts for need in text.split(",") if need]


def _list_in_start_order(client: Client, stack: str) -> list[Json]:
    members = _list_members(client, stack, "service")
    services = {
        name_of(service): service
        for service in members
        if not is_one_off(service["Spec"]["Labels"])
    }
    if not services:
        raise PreconditionError(f"{stack} has no services.")
    needs = {name: _list_dependencies(service) for name, service in sorted(services.items())}
    try:
        order = list(graphlib.TopologicalSorter(needs).static_order())
    except graphlib.CycleError:
        order = list(needs)
    return [services[name] for name in order if name in services]


def _describe_anonymous_volumes(
    client: Client, services: Sequence[Json], state: str = ""
) -> list[str]:
    listed = client.get("/swarmd/volumes")
    volumes = (
        volume
        for volume in listed["Volumes"]
        if volume["IsAnonymous"] and state in ("", volume["State"])
    )
    mounting_services = {task.partition(".")[0] for volume in volumes for task in volume["UsedBy"]}
    risks = [
        f"{name} loses the data of a volume without a name, because its next task gets an empty one."
        for name in map(name_of, services)
        if name in mounting_services
    ]
    return risks + [
        f"{node['Hostname']} does not answer. Volumes without a name would be lost there."
        for node in listed["Missing"]
    ]


def _await_stop(client: Client, service: Json) -> None:
    """Wait until a service has stopped, so that it can use its dependencies until then.

    The wait is limited, because a silent node must not keep the other services running.
    """
    grace = service["Spec"]["TaskTemplate"]["ContainerSpec"].get("StopGracePeriod", STOP_GRACE)
    for tasks in poll(
        lambda: client.list("/tasks", filters({"service": [service["ID"]]})),
        interval_s=_POLL_INTERVAL_S,
        timeout_s=(2 * grace + STOP_GRACE) / SECOND,
    ):
        if not any(task["Status"]["State"] in ("starting", "running") for task in tasks):
            return


def _plan_stop_or_start(client: Client, chore: Chore) -> _Plan:
    services = _list_in_start_order(client, chore.stack)
    is_stop = chore.action == "stop"
    risks = _describe_anonymous_volumes(client, services, "" if is_stop else "idle")
    if is_stop:
        services.reverse()
        risks += [
            f"{name_of(service)} gets no backups until it starts: a dump needs its task."
            for service in services
            if all(map(service["Spec"]["Labels"].get, (BACKUP, BACKUP_COMMAND)))
        ]
    planned = PlannedClient(client.host)
    targets = [path("swarmd", "services", service["ID"], chore.action) for service in services]
    for target in targets:
        planned.post(target)

    def apply() -> None:
        for service, target in zip(services, targets, strict=True):
            client.post(target)
            if is_stop and _list_dependencies(service):
                _await_stop(client, service)

    differences = planned.outcome()["Differences"]
    return _Plan(risks=risks, differences=differences, terms=[targets, risks], apply=apply)


def _plan_removal(client: Client, chore: Chore) -> _Plan:
    deployed = _fetch_project(client, chore.stack)
    external = external_objects(load_stored(chore.stack, deployed))
    members = {
        kind: [
            member
            for member in _list_members(client, chore.stack, kind)
            if (kind, name_of(member)) not in external
        ]
        for kind in _KINDS
    }

    def remove(writer: Client, kinds: Sequence[str]) -> None:
        failures: list[str] = []
        for kind in kinds:
            if remove_all(writer, kind, members[kind], SILENT._replace(warn=failures.append)):
                raise PreconditionError("\n".join(failures))

    planned = PlannedClient(client.host)
    # The leader cannot plan the removal of a network.
    remove(planned, [kind for kind in _KINDS if kind != "network"])
    differences = [{**difference, "Fields": []} for difference in planned.outcome()["Differences"]]
    risks = _describe_anonymous_volumes(client, members["service"])
    if secrets := [
        difference["Name"] for difference in differences if difference["Kind"] == "secret"
    ]:
        risks.append(f"No rollback brings these secrets back: {', '.join(secrets)}.")
    if deployed.source is Source.BRANCH:
        risks.append("New commits of its branch are no longer deployed.")
    return _Plan(
        risks=risks,
        differences=[difference for difference in differences if difference["Kind"] == "service"],
        terms=[compute_version(differences), risks],
        apply=lambda: remove(DeploymentClient(client.host), _KINDS),
    )


def _plan_protection(client: Client, chore: Chore) -> _Plan:
    swarm = client.get("/swarm")
    if chore.repository and has_repository(swarm):
        raise PreconditionError(
            "The swarm has a repository by now. Keep the file that you have downloaded for it, "
            "close this dialog, and press Protect again."
        )
    options = chore.repository.make_options() if chore.repository else Options()
    if chore.is_without_pools:
        options = msgspec.structs.replace(options, pool_bytes=0)
    plan = plan_protection(client, chore.stack, options)

    def apply() -> list[str]:
        status = apply_protection(client, chore.stack, plan, options, SILENT.progress)
        return [*status.outcomes, *status.details, *status.exposures]

    # A pool's size follows the free space, which changes all the time.
    terms = [[pool.node for pool in plan.pools], plan.new_homes, plan.moves, plan.settings]
    risks = [f"Without a copy: {gap}" for gap in plan.gaps]
    extras = {}
    if plan.creates_repository:
        extras["rebuildFile"] = {"name": f"backups-{swarm['ID']}.env", "text": options.credentials}
    elif not has_repository(swarm):
        risks.insert(0, "This makes no backups. To get them, go back and enter a location.")
    lines = [line.replace(f"in ${KEY_ID}", "that you have entered") for line in plan.lines]
    shown = {**extras, "costs": plan.costs}
    return _Plan(risks=risks, lines=lines, extras=shown, terms=[terms, extras], apply=apply)


def _plan_trial(client: Client, chore: Chore) -> _Plan:
    def apply() -> list[str]:
        lines = list[str]()
        failures = list[str]()
        for title, trial in try_copies(client, chore.stack, SILENT.progress):
            if trial["Phase"] != "done":
                failures.append(f"The trial of the {title} {trial['Text']}.")
            lines.append(f"The {title} works.")
            lines += (f" Warning: {warning}" for warning in trial.get("Warnings", ()))
        if failures:
            raise PreconditionError(" ".join(failures))
        return lines

    line = "Start the services on a clone of each copy, apart from the real data and the internet."
    return _Plan(lines=[line], terms=(), apply=apply)


def _plan_protection_end(client: Client, chore: Chore) -> _Plan:
    return _Plan(
        risks=["The backups, mirrors and fail-overs that the protection has added will end."],
        lines=["The data, the pools and all backups so far stay."],
        terms=(),
        apply=lambda: end_protection(client, chore.stack),
    )


_PLANNERS: Mapping[str, Callable[[Client, Chore], _Plan]] = {
    "stop": _plan_stop_or_start,
    "start": _plan_stop_or_start,
    "remove": _plan_removal,
    "protect": _plan_protection,
    "unprotect": _plan_protection_end,
    "trial": _plan_trial,
    "pull": _plan_deployment,
    "edit": _plan_deployment,
    "edit-service": _plan_service_edit,
}
