"""Translates the keys that only Compose's dialect honours.

A file is read in one of two *dialects*: as `docker stack deploy` reads it, or as Docker Compose does
on a single host.  Compose honours keys that a stack ignores, such as `pid` and `post_start`.  Those
that version 2 files have too are in `legacy`.

The parameter `one` is the `Translation` of the one service that is being translated, and `services`
has those of all services.  `one.service` is the service, which is changed in place.
`one.written(key)` returns a key's unchecked value, and `one.at(key)` its place in the files, for
notes and errors.
"""

import base64
import json
import re
import shlex
from collections.abc import Callable
from typing import Any, cast

from swarmd.compose import model
from swarmd.compose.dialects.relations import Services, network_owner
from swarmd.compose.dialects.translation import Translation
from swarmd.compose.notes import Severity
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.container_options import IPC, PID, POST_START, PRE_STOP, RUNTIME

#: Matches the start of a template that can only be meant for a swarm.
_SWARM_TEMPLATE = re.compile(r"""\{\{-? *(?:secret +"|\.(?:Task|Node|Service)\.[A-Z])""")
_OPTION = re.compile(r"([a-z-]+)(?:[=:](.*))?", re.DOTALL)
_SELINUX = ("user", "role", "type", "level")


def translate(one: Translation, services: Services) -> None:
    """Give the service's own keys Compose's meaning.  Raises ComposeError."""
    service = one.service
    _replace_container_references(one, services)
    _resolve_contradictions(one)
    if one.written("network_mode") in ("host", "none") and service.get("networks"):
        raise one.at("network_mode").refusal("it excludes `networks`: remove one of the two")
    if service.get("entrypoint") == []:
        service["entrypoint"] = [""]  # this tells the engine to clear the entrypoint
    if not one.written("restart") and not one.written("deploy.restart_policy"):
        # With `none`, a drain or a lost node would end the service for good.
        service["restart"] = "on-failure"
    variables = service.get("environment", {})
    variables.update({name: escape_templates(value) for name, value in variables.items() if value})
    for key, label, defaults in (
        ("pid", PID, ()),
        ("ipc", IPC, ("private",)),
        ("runtime", RUNTIME, ("runc",)),
    ):
        with one.leniently(key):
            value = str(one.written(key) or "")
            # `relations` translates the values that name another service.
            refers_to_service = key != "runtime" and value.startswith("service:")
            if value and value not in defaults and not refers_to_service:
                one.set_options(key, {label: value})
    for key, label in (("post_start", POST_START), ("pre_stop", PRE_STOP)):
        with one.leniently(key):
            if hooks := cast("list[dict[str, Any]]", one.written(key)):
                converted = [_convert_hook(hook) for hook in hooks]
                one.set_options(key, {label: json.dumps(converted, ensure_ascii=False)})


def _resolve_contradictions(translation: Translation) -> None:
    """Drop the keys that others override.  Compose accepts them, and Docker's stacks do not."""
    deploy = translation.service.get("deploy", {})
    if deploy.get("mode", "").startswith("global") and deploy.get("replicas"):
        del deploy["replicas"]  # a zero is refused later, since Compose would start nothing
        why = "a global service runs once on each node: remove this key, or `mode`"
        translation.at("deploy.replicas").note(Severity.IGNORED, why)
    for uses in (translation.service.get("secrets", []), translation.service.get("configs", [])):
        # Of several references with the same target, the last one wins.
        uses[:] = {use.get("target") or use.get("source"): use for use in uses}.values()


def _convert_hook(written: dict[str, Any]) -> dict[str, Any]:
    """Convert a hook to the form that its label holds.

    The command becomes one line, so that a plan can hide the passwords in it.
    """
    set_keys = {key: value for key, value in written.items() if value and not key.startswith("x-")}
    return {**set_keys, "command": shlex.join(written.get("command", ()))}


def _replace_container_references(translation: Translation, services: Services) -> None:
    """Replace `container:NAME` by the service that has this `container_name`."""

    def to_service_reference(key: str, value: str) -> str:
        if not value.startswith("container:"):
            return value
        container_name, colon, mode = value.removeprefix("container:").partition(":")
        for other in services.values():
            if other.written("container_name") == container_name:
                return f"service:{other.name}{colon}{mode}"
        raise translation.at(key).refusal(
            f"no service of this deployment has the container_name {container_name}, and a task cannot join "
            "other containers: make that one a service, and write service:NAME"
        )

    changed: dict[str, Any] = {
        key: to_service_reference(key, value)
        for key in ("network_mode", "pid", "ipc")
        if isinstance(value := translation.written(key), str)
    }
    if sources := translation.service.get("volumes_from"):
        changed["volumes_from"] = [to_service_reference("volumes_from", entry) for entry in sources]
    translation.service.update(cast("model.Service", changed))


def add_name(one: Translation, services: Services) -> None:
    """Add the service's `container_name` as a network alias, so that other containers resolve it.

    Call this once the service's networks are known.  If the service shares another service's network,
    that other service gets the alias.
    """
    if name := one.written("container_name"):
        network_owner(one, services).add_alias(str(name))


def escape_templates(value: str) -> str:
    """Escape `{{` in a variable's value, unless the value is clearly a template for a swarm.

    A node would otherwise expand the value as a template.
    """
    return value if _SWARM_TEMPLATE.search(value) else value.replace("{{", '{{"{{"}}')


def privileges(options: list[str], read: Callable[[str], bytes]) -> dict[str, Any]:
    """Convert `security_opt` to the members of Privileges.  Raises InvalidArgumentError.

    `read` returns the content of a seccomp profile.
    """
    members: dict[str, Any] = {}
    for option in options:
        match = _OPTION.fullmatch(option)
        name, value = (match[1], match[2] or "") if match else ("", "")
        selinux_key, _, selinux_value = value.partition(":")
        if name == "no-new-privileges" and value.lower() in ("", "true", "false"):
            members["NoNewPrivileges"] = value.lower() != "false"
        elif name == "seccomp" and value in ("unconfined", "builtin"):
            members["Seccomp"] = {"Mode": value.replace("builtin", "default")}
        elif name == "seccomp" and value:
            members["Seccomp"] = {
                "Mode": "custom",
                "Profile": base64.b64encode(read(value)).decode(),
            }
        elif name == "apparmor" and value in ("unconfined", "docker-default"):
            members["AppArmor"] = {"Mode": "disabled" if value == "unconfined" else "default"}
        elif name == "label" and (value == "disable" or selinux_key in _SELINUX):
            # `label=user:NAME` becomes `{"User": "NAME"}`.  `label=disable` has no value after a
            # colon, and becomes `{"Disable": True}`.
            members.setdefault("SELinuxContext", {})[selinux_key.capitalize()] = (
                selinux_value or True
            )
        else:
            raise InvalidArgumentError(
                f"a task cannot have {option}: it can have no-new-privileges, seccomp, label and "
                "apparmor=unconfined"
            )
    return members
