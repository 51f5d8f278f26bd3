"""Translates the keys that only Compose's dialect honours.  `legacy` has those that version 2 shares."""

import base64
import re
from collections.abc import Callable
from typing import Any

from swarmd.compose.relations import Services, network_owner
from swarmd.compose.translation import Translation
from swarmd.errors import InvalidArgumentError
from swarmd.model.container_options import IPC, PID, RUNTIME

#: The beginnings of templates that can only be meant for a swarm.
_FOR_A_SWARM = re.compile(r"""\{\{-? *(?:secret +"|\.(?:Task|Node|Service)\.[A-Z])""")
_OPTION = re.compile(r"([a-z-]+)(?:[=:](.*))?", re.DOTALL)
_SELINUX = ("user", "role", "type", "level")


def translate(one: Translation) -> None:
    """Give the service's own keys Compose's meaning.  Raises ComposeError."""
    service = one.service
    if service.get("entrypoint") == []:
        service["entrypoint"] = [""]  # the engine's word for none
    if not one.written("restart") and not one.written("deploy.restart_policy"):
        # With `none`, a drain or a lost node would end the service for good.
        service["restart"] = "on-failure"
    variables = service.get("environment", {})
    variables.update({name: _as_text(value) for name, value in variables.items() if value})
    for key, label, usual in (
        ("pid", PID, ()),
        ("ipc", IPC, ("private", "shareable")),
        ("runtime", RUNTIME, ("runc",)),
    ):
        with one.leniently(key):
            if (value := one.written(key)) and value not in usual:
                one.set_options(key, {label: str(value)})


def add_name(one: Translation, services: Services) -> None:
    """Make `container_name` resolve, once the service's networks are known."""
    if name := one.written("container_name"):
        network_owner(one, services).add_alias(str(name))


def _as_text(value: str) -> str:
    """The value of a variable, which a node would take for a template."""
    return value if _FOR_A_SWARM.search(value) else value.replace("{{", '{{"{{"}}')


def privileges(options: list[str], read: Callable[[str], bytes]) -> dict[str, Any]:
    """`security_opt` as members of Privileges; `read` reads a profile.  Raises InvalidArgumentError."""
    found: dict[str, Any] = {}
    for option in options:
        match = _OPTION.fullmatch(option)
        name, value = (match[1], match[2] or "") if match else ("", "")
        part, _, text = value.partition(":")
        if name == "no-new-privileges" and value.lower() in ("", "true", "false"):
            found["NoNewPrivileges"] = value.lower() != "false"
        elif name == "seccomp" and value in ("unconfined", "builtin"):
            found["Seccomp"] = {"Mode": value.replace("builtin", "default")}
        elif name == "seccomp" and value:
            found["Seccomp"] = {"Mode": "custom", "Profile": base64.b64encode(read(value)).decode()}
        elif name == "apparmor" and value in ("unconfined", "docker-default"):
            found["AppArmor"] = {"Mode": "disabled" if value == "unconfined" else "default"}
        elif name == "label" and (value == "disable" or part in _SELINUX):
            found.setdefault("SELinuxContext", {})[part.capitalize()] = text or True
        else:
            raise InvalidArgumentError(
                f"a task cannot have {option}: it can have no-new-privileges, seccomp, label and "
                "apparmor=unconfined"
            )
    return found
