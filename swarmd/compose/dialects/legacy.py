"""Translates the keys of version 2 files, and classic Swarm's rules in `environment`.

The parameter `one` is the `Translation` of the one service that is being translated.
`one.written(key)` returns a key's unchecked value, and `one.leniently(key)` turns an error in that
value into a note if the file is read as a stack.
"""

import re
from collections.abc import Callable, Mapping

from swarmd.compose import model
from swarmd.compose.dialects.relations import (
    SHARED_MEMORY,
    Services,
    describe_absent,
    network_owner,
)
from swarmd.compose.dialects.translation import Translation
from swarmd.compose.format import shapes
from swarmd.compose.notes import Severity
from swarmd.compose.reading.document import Json, Place
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.container_options import CPU_SHARES, CPUSET, MEMORY_SWAP, SHM_SIZE

#: The kernel's default, in microseconds.
_CPU_PERIOD = 100_000
_CONSTRAINT = re.compile(r"constraint:([\w.-]+) *(==|!=) *([\w.:* -]+)", re.ASCII)
_NODE_KEYS = {"node": "node.hostname", "ostype": "node.platform.os"}
#: Facts that classic Swarm took from `docker info`; nodes do not report them.
_UNKNOWN_KEYS = ("storagedriver", "executiondriver", "kernelversion", "operatingsystem")
_LINKS_ADVICE = "its aliases do not resolve: add them to the networks of those services"
_NETWORK_MODE_ADVICE = "name the network in `networks` (`host` as an external one)"
_NO_PORTS_REASONS = {
    "host": "the container uses the host's ports directly",
    "none": "the container has no network",
}


def translate_limits(one: Translation) -> None:
    """Translate the limits that `deploy.resources` lacks.  Raises ComposeError."""
    for key, label in (
        ("cpu_shares", CPU_SHARES),
        ("cpuset", CPUSET),
        ("memswap_limit", MEMORY_SWAP),
    ):
        if value := one.written(key):
            try:
                one.set_options(key, {label: str(value)})
            except InvalidArgumentError as error:
                raise one.at(key).refusal(str(error)) from error
    quota = one.service.get("cpu_quota", 0)
    period = one.service.get("cpu_period", _CPU_PERIOD)
    keys = [key for key in ("cpu_quota", "cpu_period") if key in one.service]
    if quota > 0 and not one.written("deploy.resources.limits.cpus"):
        resources = one.service.setdefault("deploy", {}).setdefault("resources", {})
        cpus = shapes.cpus(f"{quota / period:.6f}", one.at("cpu_quota"))
        resources.setdefault("limits", {})["cpus"] = cpus
        one.moved.update(dict.fromkeys(keys, "deploy.resources.limits.cpus"))
        return
    for key in keys:
        one.leave_out(key, "`cpus` is given" if quota > 0 else "there is no positive cpu_quota")


def translate_rules(one: Translation) -> None:
    """Turn `constraint:node==node-1` in `environment` into a placement constraint."""
    environment = one.service.get("environment", {})
    for name in [name for name in environment if name.startswith(shapes.CLASSIC_RULES)]:
        value = environment.pop(name)
        rule = name if value is None else f"{name}={value}"
        match = _CONSTRAINT.fullmatch(rule)
        if match is None or match[1] in _UNKNOWN_KEYS:
            one.locate("environment", rule).note(Severity.UNSUPPORTED, _explain_unsupported(rule))
            continue
        attribute, operator, operand = match.groups()
        key = _NODE_KEYS.get(attribute, f"engine.labels.{attribute}")
        constraint = _constraint(key, operator, operand)
        placement = one.service.setdefault("deploy", {}).setdefault("placement", {})
        placement.setdefault("constraints", []).append(constraint)
        one.moved[rule] = f"deploy.placement.constraints ({constraint})"


def _constraint(key: str, operator: str, value: str) -> str:
    if "*" not in value:
        return f"{key}{operator}{value}"
    pattern = value.replace(".", "[.]").replace("*", ".*")
    regex_operator = "=~" if operator == "==" else "!~"
    return f"{key} {regex_operator} {pattern}"


def _explain_unsupported(rule: str) -> str:
    if rule.startswith("reschedule:"):
        return "the tasks of a failed node are always rescheduled"
    return "it is not translated: write it under deploy.placement.constraints"


def translate_single_host(services: Services, *, is_honoured: bool) -> None:
    """Translate `links`, `tmpfs`, `shm_size` and `network_mode` for Compose, or version 2.

    In other files they are left out, as Docker leaves them out.  Otherwise Docker's and swarmd's
    `stack deploy` would replace each other's tasks.
    """
    # For each key: the function that translates it, and the note to add if it is left out.
    keys: Mapping[str, tuple[Callable[[Translation, Json, Place], str], Severity, str]] = {
        "network_mode": (_network_mode, Severity.UNSUPPORTED, _NETWORK_MODE_ADVICE),
        "links": (
            lambda _, links, at: _links(links, at, services),
            Severity.UNSUPPORTED,
            _LINKS_ADVICE,
        ),
        "tmpfs": (_tmpfs, Severity.IGNORED, "use `volumes` with `type: tmpfs`"),
        "shm_size": (_shm, Severity.UNSUPPORTED, "mount a tmpfs with a size on /dev/shm instead"),
    }
    for key, (translate, severity, advice) in keys.items():
        for translation in services.values():
            value = translation.written(key)
            if not value or str(value).startswith("service:"):  # see `relations`
                continue
            if key == "links" and ":" not in str(value) and not is_honoured:
                continue  # services of a network reach each other by name anyway
            with translation.leniently(key) as at:
                if is_honoured:
                    translation.moved[key] = translate(translation, value, at)
                else:
                    at.note(severity, advice)


def _network_mode(translation: Translation, value: Json, at: Place) -> str:
    mode = str(value)
    if at.is_compose and mode in ("bridge", "default"):
        at.note(
            Severity.DIFFERENT, "the service joins the project's default network", has_remedy=False
        )
        return "networks (default)"
    if mode == "none" and not at.is_compose:
        raise InvalidArgumentError("use `swarmd up`, or a network with `internal: true`")
    if mode not in _NO_PORTS_REASONS:
        raise InvalidArgumentError(_NETWORK_MODE_ADVICE)
    translation.service["sole_network"] = mode
    if translation.service.pop("ports", None):
        translation.leave_out("ports", _NO_PORTS_REASONS[mode])
    return f"networks ({mode})"


def _links(value: Json, at: Place, services: Services) -> str:
    for link in shapes.texts(value, at):
        name, _, alias = link.partition(":")
        if name not in services:
            at.note(Severity.IGNORED, describe_absent(name))
        elif alias not in ("", name):
            network_owner(services[name], services).add_alias(alias)
    return "network aliases of the linked services"


def _tmpfs(translation: Translation, value: Json, at: Place) -> str:
    for entry in shapes.strings(value, at):
        target, _, options = entry.partition(":")
        tmpfs_options: model.TmpfsOptions = {}
        for option in filter(None, options.split(",")):
            name, _, text = option.partition("=")
            if name == "size":
                tmpfs_options["size"] = shapes.bytes_count(text, at)
            elif name == "mode":
                tmpfs_options["mode"] = shapes.parsed(lambda digits: int(digits, 8), text, at)
            elif option == "exec" and at.is_compose:
                tmpfs_options["options"] = [option]
            elif name in ("uid", "gid") and at.is_compose:
                tmpfs_options["has_owner"] = tmpfs_options.get("has_owner", False) or text != "0"
            elif option not in ("rw", "noexec", "nosuid", "nodev"):  # the engine's defaults
                at.note(Severity.UNSUPPORTED, f"{target} is mounted without the option {option}")
        _mount_tmpfs(translation, target, tmpfs_options)
    return "volumes"


def _shm(translation: Translation, value: Json, at: Place) -> str:
    size = shapes.bytes_count(value, at)
    if at.is_compose and translation.written("ipc") not in (None, "", "private"):
        # A tmpfs mount would hide the shared memory.
        translation.set_options("shm_size", {SHM_SIZE: str(size)})
        return translation.moved["shm_size"]
    _mount_tmpfs(translation, SHARED_MEMORY, {"size": size})
    return "volumes"


def _mount_tmpfs(translation: Translation, target: str, options: model.TmpfsOptions) -> None:
    mounts = translation.service.setdefault("volumes", [])
    if all(mount.get("target") != target for mount in mounts):
        mounts.append({"type": "tmpfs", "target": target, "tmpfs": options})
