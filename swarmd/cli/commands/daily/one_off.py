"""Builds the spec of the temporary service in which `swarmd run` runs one command.  Pure.

This *one-off* service copies the original service's spec, with the flags of `docker compose run`
applied.  It has one replica, and is never restarted.
"""

import copy
from collections.abc import Mapping, Sequence
from typing import Any

from swarmd.cli.flags import parse
from swarmd.client.http import Json
from swarmd.compose.convert import IMAGE_LABEL
from swarmd.compose.dialects.single_host import escape_templates
from swarmd.compose.project.mounts import UNNAMED
from swarmd.errors import PreconditionError
from swarmd.model import settings
from swarmd.model.containers.capabilities import capabilities
from swarmd.model.containers.container_options import LIVE, POST_START, PRE_STOP, READY
from swarmd.model.deployment.project import DOMAIN_NAME, ONE_OFF_OF_LABEL
from swarmd.model.deployment.rollout import PULL_POLICY
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.volumes import SHARED_HOME

#: The labels that say where and how a task may run.  Those for routes, schedules, backups and
#: scaling stay with the original service.
_KEPT_LABELS = (
    *(NAMESPACE_LABEL, IMAGE_LABEL, SHARED_HOME, PULL_POLICY, DOMAIN_NAME),
    *(settings.STICKY, settings.TOLERATE, settings.SHARE_IMAGE),
)


def derive_spec(
    spec: Mapping[str, Any], name: str, args: Sequence[str], flags: Mapping[str, Any]
) -> Json:
    """Return the spec of the one-off service `name`.

    `args` are the original service's short name and the command.  Raises PreconditionError.
    """
    # A sticky replica is pinned to its home, the node with its data.  The one-off task can run
    # there only if the `SHARED_HOME` label names a home that several services may use.
    if settings.is_sticky(spec["Labels"]) and not spec["Labels"].get(SHARED_HOME):
        raise PreconditionError(
            f"each replica of {args[0]} has a home of its own, which a one-off task cannot share: "
            f"use `swarmd exec --index 1 {args[0]} COMMAND`"
        )
    has_ports = flags["service_ports"] or flags["publish"]
    kept_keys = (*_KEPT_LABELS, settings.PUBLISH_ON) if has_ports else _KEPT_LABELS
    labels = {key: value for key, value in spec["Labels"].items() if key in kept_keys}
    template = copy.deepcopy(spec["TaskTemplate"]) | {"RestartPolicy": {"Condition": "none"}}
    if not flags["use_aliases"]:
        for network in template.get("Networks", ()):
            network.pop("Aliases", None)
    for mount in template["ContainerSpec"].get("Mounts", ()):
        source = mount.pop("Source", "").replace("{{.Service.Name}}", spec["Name"])
        # In Compose, an anonymous volume belongs to one container, so it is not shared.
        if source and not source.startswith(f"{labels[NAMESPACE_LABEL]}_{UNNAMED}"):
            mount["Source"] = source
    _apply_flags(template["ContainerSpec"], args[1:], flags)
    return {
        "Name": name,
        "Labels": labels
        | {settings.ONE_OFF: "yes", settings.ONE_SHOT: "yes", ONE_OFF_OF_LABEL: args[0]},
        "TaskTemplate": template,
        "Mode": {"Replicated": {"Replicas": 1}},
        "EndpointSpec": spec["EndpointSpec"] if has_ports else {"Mode": "dnsrr"},
    }


def _apply_flags(container: Json, argv: Sequence[str], flags: Mapping[str, Any]) -> None:
    if flags["entrypoint"] is not None:
        container["Command"] = parse.words(flags["entrypoint"]) or [""]
    if argv or flags["entrypoint"] is not None:
        container["Args"] = list(argv)
    entries = (*container.get("Env", ()), *map(escape_templates, flags["env"]))
    container["Env"] = list({entry.partition("=")[0]: entry for entry in entries}.values())
    # Health checks and hooks expect the server to run, and would fail the command.
    container["Healthcheck"] = {"Test": ["NONE"]}
    for label in (READY, LIVE, POST_START, PRE_STOP):
        container["Labels"].pop(label, None)
    container["Labels"] |= parse.key_values(flags["label"])
    container |= {"TTY": flags["tty"], "OpenStdin": flags["interactive"]}
    if flags["user"]:
        container["User"] = flags["user"]
    if flags["workdir"]:
        container["Dir"] = flags["workdir"]
    added = capabilities(flags["cap_add"])
    dropped = capabilities(flags["cap_drop"])
    # A flag overrides the opposite setting of the service.
    still_added = set(capabilities(container.get("CapabilityAdd", ()))).difference(dropped)
    container["CapabilityAdd"] = sorted(still_added.union(added))
    still_dropped = set(capabilities(container.get("CapabilityDrop", ()))).difference(added)
    container["CapabilityDrop"] = sorted(still_dropped.union(dropped))
