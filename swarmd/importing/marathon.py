"""Translates Marathon's apps, groups and pods.

The input is read through `Field` objects.  Their methods `.kept(where)`, `.to(what)` and
`.left_out(why)` convert nothing: they write the field's line in the *report*, which tells the user
what became of each field, and they return the field (see `fields`).  A *step* is an instruction that
the user has to follow before deploying.  The steps are printed at the top of the stack file.
"""

import math
import posixpath
import shlex
from collections.abc import Sequence
from typing import NamedTuple

from swarmd.importing import marathon_tasks as tasks
from swarmd.importing.fields import Field, Table, reasons_by_key
from swarmd.importing.stack import Section, Stack, cores, image, inert, literal, size
from swarmd.model import settings

_REASONS = reasons_by_key(
    {
        "version versionInfo tasks tasksRunning tasksStaged tasksHealthy tasksUnhealthy "
        "deployments lastTaskFailure": "it is state of the old cluster",
        "backoffFactor maxLaunchDelay maxLaunchDelaySeconds": "the restart delay is constant",
        "fetch uris artifacts storeUrls": "nothing is downloaded: put the files into the image",
        "secrets": "the secret store is not read: see the steps at the top",
        "pullConfig": "credentials come from `swarmd registry login`",
        "disk size": "disk space is not reserved",
        "forcePullImage forcePull": "nodes pull an image once for each version of a service",
        "acceptedResourceRoles role": "there are no roles: use taints",
        "healthChecks": "a container has only one health check",
        "readinessChecks": "it only holds up deployments: consider the label swarmd.ready",
    }
)
_NO_IMAGE = "it has no Docker image: build one for its command"
_CONSTRAINT_KEYS = {"hostname": "node.hostname", "@hostname": "node.hostname"}
_TASK_VARIABLES = {"MESOS_TASK_ID": "{{.Task.Name}}"}
_APP_FIELDS: Table = {
    "labels": ("deploy.labels", Field.pairs),
    "instances": ("deploy.replicas", Field.count),
    "user": ("user", Field.text),
    "args": ("command", Field.texts),
    "backoffSeconds": ("deploy.restart_policy.delay", Field.seconds),
    "taskKillGracePeriodSeconds": ("stop_grace_period", Field.seconds),
    "container.docker.image": ("image", image),
    "container.docker.privileged": ("privileged", Field.flag),
}
_POD_FIELDS: Table = {
    "labels": ("deploy.labels", Field.pairs),
    "scaling.instances": ("deploy.replicas", Field.count),
}
_SHARED_CONTAINER_FIELDS: Table = {
    "user": ("user", Field.text),
    "scheduling.backoff.backoff": ("deploy.restart_policy.delay", Field.seconds),
}
_CONTAINER_FIELDS: Table = {
    "image.id": ("image", image),
    "user": ("user", Field.text),
    "labels": ("labels", Field.pairs),
    "exec.command.argv": ("command", Field.texts),
    "lifecycle.killGracePeriodSeconds": ("stop_grace_period", Field.seconds),
}


class _Imported(NamedTuple):
    """An app or pod, with the absolute paths that it and its groups depend on."""

    path: str
    service: Section
    dependencies: list[tuple[Field, str]]


def translate(stack: Stack, definitions: Sequence[Field]) -> None:
    """Add the definitions to the stack.  Raises InvalidArgumentError."""
    imported: list[_Imported] = []
    for definition in definitions:
        titled = Field(definition.value, f"{definition.origin}: {definition['id'].text('/')}")
        stack.objects.append((titled, _REASONS))
        imported += _translate_definition(stack, titled, "/", [])
    # Dependencies are resolved last, when all services exist.  Each is the path of an app or a pod,
    # or of a group, which stands for everything below it.
    for _, service, dependencies in imported:
        for source, path in dependencies:
            # This line of the report stands unless `source.to` below replaces it.
            source.left_out("it names no imported app")
            for other in imported:
                is_at_or_below_path = f"{other.path}/".startswith(f"{path}/")
                if is_at_or_below_path and other.service is not service:
                    service.at("depends_on")[other.service.name] = {"condition": "service_healthy"}
                    source.to("depends_on")


def _resolve_path(base: str, path: str) -> str:
    return posixpath.normpath(posixpath.join(base, path))


def _translate_definition(
    stack: Stack, definition: Field, base: str, inherited_dependencies: list[tuple[Field, str]]
) -> list[_Imported]:
    path = _resolve_path(base, definition["id"].text())
    is_group = any(definition[key] for key in ("apps", "pods", "groups"))
    start = path if is_group else posixpath.dirname(path)
    dependencies = [
        *inherited_dependencies,
        *(
            (dependency, _resolve_path(start, dependency.text()))
            for dependency in definition["dependencies"].each()
        ),
    ]
    if is_group:
        definition["id"].to("a prefix of service names")
        members = (
            member for key in ("apps", "pods", "groups") for member in definition[key].each()
        )
        return [
            imported
            for member in members
            for imported in _translate_definition(stack, member, path, dependencies)
        ]
    containers = definition["containers"].each()
    images = [container["image.id"] for container in containers]
    # A pod needs an image for each of its containers.  An app has no `containers`, and one image.
    if not all(images or [definition["container.docker.image"]]):
        definition.left_out(_NO_IMAGE)
        # `inert` replaces the characters that a shell would interpret.
        stack.steps.append(f"Add a service for {inert(path)}, which has no Docker image.")
        return []
    definition["id"].required()
    service = stack.service(definition["id"], path)
    # The name that Mesos-DNS gives it.
    service.alias(["-".join(reversed(path.strip("/").split("/"))) + ".marathon.mesos"])
    service.at("environment").update(MARATHON_APP_ID=literal(path), **_TASK_VARIABLES)
    downloads = (
        definition["fetch"],
        definition["uris"],
        *(container["artifacts"] for container in containers),
    )
    if any(source.each() for source in downloads):
        stack.steps.append(f"Put the files that {inert(path)} downloads into its image.")
    if containers:
        _translate_pod(stack, definition, service)
    else:
        _translate_app(stack, definition, service)
    return [_Imported(path, service, dependencies)]


def _translate_app(stack: Stack, app: Field, service: Section) -> None:
    service.copy(app, _APP_FIELDS)
    app["container.type"].to("a Docker container")
    _translate_shell(app["cmd"], service)
    _translate_resources(app, service)
    stack.ask_grants(service)  # This adds a step if the nodes must allow privileged mode or GPUs.
    _translate_upgrade(app["upgradeStrategy"], service)
    for constraint in app["constraints"].each():
        _constrain(stack, service, constraint, constraint.texts())
    ports = tasks.app_ports(stack, app, service)
    tasks.environment(stack, app["env"], service, app["secrets"])
    tasks.parameters(app["container.docker.parameters"], service)
    tasks.app_volumes(stack, app, service)
    for check in app["healthChecks"].each():
        is_probe = not stack.has_network_checks and check["protocol"].text().upper() != "COMMAND"
        if is_probe or "healthcheck" not in service.body:
            tasks.app_check(stack, check, service, ports)


def _translate_pod(stack: Stack, pod: Field, main: Section) -> None:
    main.copy(pod, _POD_FIELDS)
    pod["scaling.kind"].to("deploy.replicas")
    _translate_upgrade(pod["scheduling.upgrade"], main)
    for constraint in pod["scheduling.placement.constraints"].each():
        words = [constraint[key].text() for key in ("fieldName", "operator", "value")]
        _constrain(stack, main, constraint, words)
    tasks.networks(pod)
    for index, container in enumerate(pod["containers"].each()):
        name = container["name"].to(f"the service {main.name}")
        service = main
        if index > 0:  # the other containers are sidecars of the first
            service = stack.service(name, f"{main.name}-{name.required()}")
            service.follow(main)  # It runs beside each task of `main`, and shares its network.
        service.copy(pod, _SHARED_CONTAINER_FIELDS).copy(container, _CONTAINER_FIELDS)
        container["image.kind"].to("a Docker container")
        if container["exec.overrideEntrypoint"].to("entrypoint").flag():
            service.put("entrypoint", service.body.pop("command", []))
        _translate_shell(container["exec.command.shell"], service)
        _translate_resources(container["resources"], service)
        stack.ask_grants(service)
        for source in (pod, container):
            tasks.environment(stack, source["environment"], service, pod["secrets"])
        ports = tasks.endpoints(stack, container, service, main)
        tasks.pod_volumes(stack, pod, container, service, main)
        tasks.pod_check(stack, container["healthCheck"], service, ports)


def _translate_shell(command: Field, service: Section) -> None:
    if command.to("entrypoint and command").text():
        service.body.update(entrypoint=["/bin/sh", "-c"], command=[command.text()])


def _translate_resources(source: Field, service: Section) -> None:
    """Translate CPU, memory and GPUs. Mesos reserves CPU and memory, but limits only memory."""
    if cpus := source["cpus"].to("deploy.resources.reservations.cpus").number():
        service.put("deploy.resources.reservations.cpus", cores(cpus))
    if megabytes := source["mem"].to("a reservation and a limit of memory").number():
        for kind in ("reservations", "limits"):
            service.put(f"deploy.resources.{kind}.memory", size(int(megabytes * 2**20)))
    if gpus := source["gpus"].to("gpus").count():
        service.put("gpus", [{"count": gpus}])


def _translate_upgrade(strategy: Field, service: Section) -> None:
    replicas = service.at("deploy").get("replicas", 1)
    min_healthy = strategy["minimumHealthCapacity"]
    if min_healthy.number() > 1:
        raise min_healthy.error("must be between 0 and 1")
    if min_healthy:
        # A setting is one of swarmd's own labels on the service.
        service.setting(min_healthy, settings.MIN_RUNNING, f"{round(min_healthy.number() * 100)}%")
    surge = int(strategy["maximumOverCapacity"].to("deploy.update_config").number(1) * replicas)
    max_unavailable = replicas - math.ceil(min_healthy.number(1) * replicas)
    service.at("deploy.update_config").update(
        order="stop-first" if max_unavailable and not surge else "start-first",
        parallelism=surge or max_unavailable or 1,
    )


def _constrain(stack: Stack, service: Section, source: Field, words: list[str]) -> None:
    if len(words) not in (2, 3):
        raise source.error("must have a field, an operator and at most one value")
    label = words[0].removeprefix("@")
    if words[0] not in _CONSTRAINT_KEYS:
        stack.steps.append(f"swarmd node update --label-add {shlex.quote(label)}=VALUE NODE")
    key = _CONSTRAINT_KEYS.get(words[0], f"node.labels.{label}")
    service.constrain(source, " ".join([key, *words[1:]]).strip())
