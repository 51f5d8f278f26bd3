"""Translates the keys that name other services.

These are `depends_on`, `volumes_from`, `network_mode`, `pid` and `ipc`.  The parameter `one` is the
`Translation` of the one service that is being translated.  `one.written(key)` returns a key's
unchecked value, and `one.leniently(key)` turns an error in that value into a note if the file is
read as a stack.
"""

import graphlib
import itertools
from collections.abc import Iterator, Mapping

from swarmd.compose import model
from swarmd.compose.dialects.translation import Translation
from swarmd.compose.format import shapes
from swarmd.compose.notes import Severity
from swarmd.compose.reading.document import Json, Place
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.container_options import IPC_OF, NETWORK_OF, PID_OF, VOLUMES_FROM
from swarmd.model.routing.routes import FORWARD_AUTH
from swarmd.model.scheduling.dependencies import Condition
from swarmd.model.settings import DEPENDS_ON, DEPENDS_ON_OPTIONAL, ONE_SHOT

Services = Mapping[str, Translation]

SHARED_MEMORY = "/dev/shm"  # noqa: S108 - in the container
_CONDITIONS = {
    "service_started": Condition.STARTED,
    "service_healthy": Condition.HEALTHY,
    "service_completed_successfully": Condition.COMPLETED,
}
_DEPENDENCY = shapes.fields(
    {
        "condition": shapes.one_of(*_CONDITIONS),
        "required": shapes.boolean,
        "restart": shapes.boolean,
    },
    keeps=("required",),
)


def translate_relations(services: Services) -> None:
    """Translate the relations of all services.  Raises ComposeError."""
    for translation in services.values():
        with translation.leniently("depends_on") as at:
            for name, entry in _read_dependencies(translation.written("depends_on"), at):
                _add_dependency(translation, name, entry, services)
        _share_network(translation, services)
        if translation.locate().is_compose:
            _share_processes(translation, services)
        _share_volumes(translation, services)
        _add_implied_dependencies(translation, services)
    _check_cycles(services)
    for translation in services.values():
        if translation.service.get("waits_for"):
            translation.moved["depends_on"] = f"deploy.labels.{DEPENDS_ON}"
        if "network_of" in translation.service:
            network_owner(translation, services).add_alias(translation.name)


def name_in(stack: str, name: str) -> str:
    """Return the full name of a service or network.  It is one DNS label, so dots are replaced."""
    return f"{stack}_{name.replace('.', '-')}"


def describe_absent(name: str) -> str:
    """Return the message for a key that names a service which is not deployed."""
    return f"{name} is not part of this deployment: add that service, or enable its profile"


def network_owner(one: Translation, services: Services) -> Translation:
    """Return the service whose network namespace this service uses, which is usually its own."""
    while "network_of" in one.service:
        one = services[one.service["network_of"]]
    return one


def in_start_order(services: Mapping[str, model.Service]) -> list[str]:
    """Return the names with dependencies first, and otherwise sorted.  Raises CycleError.

    An auth service comes before the services that it guards, unless that makes a cycle.
    """
    needs = {name: services.keys() & awaited(service) for name, service in services.items()}
    with_auth = {}
    for name, service in services.items():
        with_auth[name] = set(needs[name])
        auth_service = _find_auth_service(service)
        if auth_service in services and auth_service != name:
            with_auth[name].add(auth_service)
    try:
        return _sort(with_auth)
    except graphlib.CycleError:
        return _sort(needs)


def _find_auth_service(service: model.Service) -> str:
    return service.get("deploy", {}).get("labels", {}).get(FORWARD_AUTH, "").partition(":")[0]


def _sort(needs: Mapping[str, set[str]]) -> list[str]:
    sorter = graphlib.TopologicalSorter(needs)
    sorter.prepare()
    order: list[str] = []
    while ready := sorter.get_ready():
        order += sorted(ready)
        sorter.done(*ready)
    return order


def service_labels(service: model.Service, stack: str) -> model.Labels:
    """Return the labels that name a service's dependencies, or mark it as a one-shot service."""
    entries: dict[str, list[str]] = {}
    for name, condition_name in service.get("waits_for", {}).items():
        label = DEPENDS_ON_OPTIONAL if name in service.get("optional", ()) else DEPENDS_ON
        entries.setdefault(label, []).append(f"{name_in(stack, name)}:{condition_name}")
    labels = {label: ",".join(sorted(texts)) for label, texts in entries.items()}
    if service.get("is_one_shot"):
        labels[ONE_SHOT] = "yes"
    return labels


def container_labels(service: model.Service, stack: str) -> model.Labels:
    """Return the container labels for the namespaces and volumes that the service shares."""
    labels = {
        label: name_in(stack, name) for label, name in _map_joined_namespaces(service).items()
    }
    if service.get("volumes_from"):
        labels[VOLUMES_FROM] = ",".join(name_in(stack, entry) for entry in service["volumes_from"])
    return labels


def _map_joined_namespaces(service: model.Service) -> dict[str, str]:
    """Return the services whose namespaces this one joins, by the label that names each."""
    names = {
        NETWORK_OF: service.get("network_of"),
        PID_OF: service.get("pid_of"),
        IPC_OF: service.get("ipc_of"),
    }
    return {label: name for label, name in names.items() if name}


def _list_shared_services(service: model.Service) -> list[str]:
    sources = [entry.partition(":")[0] for entry in service.get("volumes_from", [])]
    return [*sources, *_map_joined_namespaces(service).values()]


def awaited(service: model.Service) -> list[str]:
    """Return the services that this service's tasks wait for."""
    return [*service.get("waits_for", {}), *_list_shared_services(service)]


def list_required(service: model.Service) -> list[str]:
    """Return the services without which this service's tasks never start."""
    optional = service.get("optional", ())
    waits = (name for name in service.get("waits_for", {}) if name not in optional)
    return [*waits, *_list_shared_services(service)]


def _read_dependencies(value: Json, at: Place) -> Iterator[tuple[str, Mapping[str, Json]]]:
    if isinstance(value, dict):
        for name, entry in value.items():
            yield name, shapes.mapped(_DEPENDENCY(entry or {}, at / name), at)
    else:
        for name in shapes.texts(value or [], at, expected="must be a mapping or list"):
            yield name, {}


def _add_dependency(
    translation: Translation, name: str, entry: Mapping[str, Json], services: Services
) -> None:
    at = translation.at("depends_on")
    is_optional = entry.get("required") is False
    if name not in services:
        if not is_optional:
            at.note(Severity.IGNORED, describe_absent(name))
        return
    if is_optional and not at.is_compose:
        why = f"{name} is optional, so tasks do not wait for it: remove `required: false` if they must"
        at.note(Severity.IGNORED, why)
        return
    if is_optional:
        translation.service.setdefault("optional", []).append(name)
    if entry.get("restart"):
        why = f"tasks keep running when {name} is updated"
        (at / name / "restart").note(Severity.IGNORED, why, has_remedy=False)
    condition = _CONDITIONS[str(entry.get("condition", "service_started"))]
    translation.service.setdefault("waits_for", {})[name] = condition.value
    if condition is Condition.COMPLETED:
        _let_finish(services[name], f"{translation.name} waits for it to complete")
        services[name].service["is_one_shot"] = _runs_once(services[name].service)


def _add_implied_dependencies(translation: Translation, services: Services) -> None:
    """Add Compose's implied dependencies: on linked services, and on those that share something."""
    with translation.leniently("links") as at:
        if not at.is_compose:
            return
        links = shapes.texts(translation.written("links") or [], at)
        for link in [*links, *_list_shared_services(translation.service)]:
            name = link.partition(":")[0]
            if name in services:
                waits_for = translation.service.setdefault("waits_for", {})
                waits_for.setdefault(name, Condition.STARTED.value)


def _let_finish(translation: Translation, why: str) -> None:
    """Keep a service from being restarted after a successful exit, unless its file decides that.

    By default a swarm restarts a container that exits with 0, and Compose does not.
    """
    deploy = translation.service.setdefault("deploy", {})
    has_restart_policy = (
        "restart_policy" in deploy or translation.service.get("restart", "no") != "no"
    )
    if not has_restart_policy and not deploy.get("mode", "").endswith("-job"):
        condition = "none" if "restart" in translation.service else "on-failure"
        deploy["restart_policy"] = {"condition": condition}
        translation.moved["restart"] = f"deploy.restart_policy ({condition}, because {why})"


def _runs_once(service: model.Service) -> bool:
    """Return whether the service is not a job, and is not restarted after it exits with 0."""
    deploy = service.get("deploy", {})
    if "restart_policy" in deploy:
        is_once = deploy["restart_policy"].get("condition") in ("none", "on-failure")
    else:
        is_once = service.get("restart", "").startswith("on-failure")
    return is_once and not deploy.get("mode", "").endswith("-job")


def _read_partner(translation: Translation, key: str, services: Services) -> str:
    """Return the NAME in `key: service:NAME`, or "" for other values.  Raises InvalidArgumentError."""
    kind, _, name = str(translation.written(key)).partition(":")
    if kind == "service" and name not in services:
        raise InvalidArgumentError(describe_absent(name))
    return name if kind == "service" else ""


def _share_processes(translation: Translation, services: Services) -> None:
    with translation.leniently("pid"):
        if name := _read_partner(translation, "pid", services):
            translation.service["pid_of"] = name
            translation.moved["pid"] = f"labels.{PID_OF}"
    with translation.leniently("ipc"):
        if name := _read_partner(translation, "ipc", services):
            _check_shareable(services[name])
            translation.service["ipc_of"] = name
            translation.moved["ipc"] = f"labels.{IPC_OF}"


def _check_shareable(translation: Translation) -> None:
    """Refuse to join an IPC namespace that is not shared, as the engine would at the start."""
    mode = translation.written("ipc")
    if mode in (None, "", "private", "none"):
        raise InvalidArgumentError(
            f"{translation.name} does not share its IPC namespace: give it `ipc: shareable`"
        )
    mounts = [mount.get("target") for mount in translation.service.get("volumes", [])]
    mounts += [
        entry.partition(":")[0]
        for entry in shapes.texts(translation.written("tmpfs") or [], translation.at("tmpfs"))
    ]
    if mode == "shareable" and SHARED_MEMORY in mounts:
        raise InvalidArgumentError(
            f"{translation.name} cannot share a mount on {SHARED_MEMORY}: give it `shm_size` instead"
        )


def _share_network(translation: Translation, services: Services) -> None:
    with translation.leniently("network_mode"):
        if not (name := _read_partner(translation, "network_mode", services)):
            return
        if conflicting_keys := [
            key for key in ("networks", "ports") if translation.service.get(key)
        ]:
            raise InvalidArgumentError(
                f"move the service's {' and '.join(conflicting_keys)} to {name} first"
            )
        translation.service["network_of"] = name
        translation.moved["network_mode"] = f"labels.{NETWORK_OF}"
        domain = ("domainname",) if translation.locate().is_compose else ()
        for key in ("hostname", *domain, "extra_hosts", "dns", "dns_opt", "dns_search"):
            if translation.service.pop(key, None):  # type: ignore[misc]  # each is a key of Service
                translation.leave_out(
                    key, f"the container uses the network of {name}: set it there"
                )


def _share_volumes(translation: Translation, services: Services) -> None:
    entries = [
        entry.removeprefix("service:") for entry in translation.service.get("volumes_from", [])
    ]
    for entry in entries:
        name, colon, mode = entry.partition(":")
        if name not in services or (colon and mode not in ("ro", "rw")):
            raise translation.at("volumes_from").refusal(
                f'"{entry}" is invalid: write SERVICE or SERVICE:ro, for a service of this stack'
            )
        _let_finish(services[name], f"{translation.name} uses its volumes")
    if entries:
        translation.service["volumes_from"] = list(dict.fromkeys(entries))
        translation.moved["volumes_from"] = f"labels.{VOLUMES_FROM}"


def _check_cycles(services: Services) -> None:
    """Break each dependency cycle, or refuse it if it cannot be broken.

    A cycle is broken at its optional dependencies.  Without any, it is broken where `depends_on` is
    a plain list, because Docker deploys such a file.
    """
    while cycle := _find_cycle(services):
        problem = f"dependency cycle: {' → '.join(cycle)}"
        edges = [
            (services[name], dependency)
            for name, dependency in itertools.pairwise(cycle)
            if dependency in services[name].service.get("waits_for", {})
        ]
        optional_edges = [
            (waiter, dependency)
            for waiter, dependency in edges
            if dependency in waiter.service.get("optional", ())
        ]
        plain_list_edges = [
            (waiter, dependency)
            for waiter, dependency in edges
            if isinstance(waiter.written("depends_on"), list)
        ]
        if not (optional_edges or plain_list_edges):
            at = services[cycle[0]].locate()
            raise at.refusal(f"{problem}. Remove one of these dependencies")
        for translation, dependency in optional_edges or plain_list_edges:
            del translation.service["waits_for"][dependency]
            translation.leave_out("depends_on", f"{problem}. Tasks do not wait for {dependency}")


def _find_cycle(services: Services) -> list[str]:
    try:
        in_start_order({name: translation.service for name, translation in services.items()})
    except graphlib.CycleError as error:
        return list(reversed(error.args[1]))
    return []
