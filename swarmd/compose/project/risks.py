"""Describes the data that a deployment leaves behind, and the protections that it drops.

The sentences become warnings in the plan that `swarmd up` prints.  Data is *protected* by backups
or by a *mirror*, a copy on a second node.  A route's *guard* is a label that restricts access to
it, such as a login.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping

from swarmd.compose import api
from swarmd.model.routing.routes import ALLOW, AUTH, FORWARD_AUTH, ROUTE
from swarmd.model.settings import BACKUP
from swarmd.model.storage.folders import is_store
from swarmd.model.storage.volumes import (
    FAILOVER_MAX_LOSS,
    MIRROR,
    PROTECTED,
    REPLICA_SUFFIX,
    volumes,
)

_TRAEFIK_RULE = re.compile(r"traefik\.http\.routers\.[^.]+\.rule")
_TRAEFIK_CHAIN = re.compile(r"traefik\.http\.routers\.[^.]+\.middlewares")


def _list_data(spec: api.ServiceSpec) -> set[str]:
    return {
        volume.name
        for volume in volumes(spec)
        if volume.keeps_data and volume.is_local and not is_store(volume.name)
    }


def describe_unmounted(
    before: Mapping[str, api.ServiceSpec],
    after: Iterable[api.ServiceSpec],
    named: Collection[str] = (),
) -> Iterator[str]:
    """Yield a sentence for each service with data that no service mounts afterwards.

    `named` are the volumes that another warning is about.
    """
    accounted_for = {*named, *(volume.name for spec in after for volume in volumes(spec))}
    for name, spec in sorted(before.items()):
        if abandoned := sorted(
            volume_name.removesuffix(REPLICA_SUFFIX)
            for volume_name in _list_data(spec) - accounted_for
        ):
            yield f"no service mounts volume {', '.join(abandoned)} of {name} any more: its data stays behind"


def describe_unprotected(
    removed: Mapping[str, api.ServiceSpec], after: Mapping[str, api.ServiceSpec]
) -> Iterator[str]:
    """Yield a sentence for each removed service whose data goes on without backups or a mirror."""
    for name, spec in sorted(removed.items()):
        successors = [new for new in after.values() if _list_data(new) & _list_data(spec)]
        labels = (key for key in (BACKUP, MIRROR, FAILOVER_MAX_LOSS) if spec["Labels"].get(key))
        lost = [
            key for key in labels if not any(key in successor["Labels"] for successor in successors)
        ]
        if successors and lost and PROTECTED in spec["Labels"]:
            if PROTECTED not in successors[0]["Labels"]:
                yield f"the data of {successors[0]['Name']} is no longer protected: run `swarmd protect`"
        elif successors and lost:
            lines = ", ".join(f'`{key}: "{spec["Labels"][key]}"`' for key in lost)
            successor = successors[0]["Name"]
            data = "its former data" if successor == name else f"the data of {name}"
            yield f"{successor} gets {data}, but not its protection: add {lines} to deploy.labels"


def describe_unguarded(
    removed: Mapping[str, api.ServiceSpec], new: Mapping[str, api.ServiceSpec]
) -> Iterator[str]:
    """Yield a sentence for each new service that may get a removed one's routes without their guard."""
    for name, spec in sorted(removed.items()):
        for successor in (
            successor for successor in new.values() if _list_hosts(successor) & _list_hosts(spec)
        ):
            guards = _list_guards(successor)
            if lost := [label for kind, label in _list_guards(spec).items() if kind not in guards]:
                yield (
                    f"{successor['Name']} gets the routes of {name}, but not the guard "
                    f"{', '.join(lost)}: add it to deploy.labels"
                )


def _list_labels(spec: api.ServiceSpec) -> dict[str, str]:
    """Return the labels of a service and of its container, since Traefik's may be either."""
    return {**spec["TaskTemplate"]["ContainerSpec"].get("Labels", {}), **spec["Labels"]}


def _list_hosts(spec: api.ServiceSpec) -> set[str]:
    labels = _list_labels(spec)
    traefik_rules = " ".join(
        text for label, text in labels.items() if _TRAEFIK_RULE.fullmatch(label)
    )
    route_hosts = (re.split("[/:]", route.strip())[0] for route in labels.get(ROUTE, "").split(","))
    traefik_hosts = re.findall("`([^`/]+)`", traefik_rules)
    return {host.lower() for host in (*route_hosts, *traefik_hosts) if host}


def _list_guards(spec: api.ServiceSpec) -> dict[str, str]:
    """Return the labels that restrict access to a service's routes, by kind.

    Any Traefik middleware counts as such a restriction.
    """
    labels = _list_labels(spec)
    guards = {label: label for label in (ALLOW, AUTH, FORWARD_AUTH) if labels.get(label)}
    chain = next(filter(_TRAEFIK_CHAIN.fullmatch, labels), "")
    if chain:
        guards["middlewares"] = chain
    return guards


def has_routes(spec: api.ServiceSpec) -> bool:
    """Whether a spec's labels name a host for the proxy."""
    return bool(_list_hosts(spec))
