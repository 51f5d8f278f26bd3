"""Grants: the host access that a node's administrator allows with `swarmd daemon --allow`.

The node reports its grants, so that the scheduler can choose it.  Its agent checks each container
against the daemon's own flags, whatever a manager assigned.
"""

import re
import shlex
from collections.abc import Collection, Iterable

from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.container_options import ContainerOptions, is_cdi_name

_PRIVILEGED = "privileged"
_GPUS = "gpus"
_ALL_DEVICES = "devices"
_DEVICE = "device="
_RUNTIME = "runtime="
_PROGRAM = "credentials="
_FLOATING_PROGRAM = "floating-program="


def parse_grant(text: str) -> str:
    """Return a value of `--allow` in normal form.  Raises InvalidArgumentError."""
    if text in (_PRIVILEGED, _GPUS, _ALL_DEVICES) or re.fullmatch(rf"{_RUNTIME}[\w.-]+", text):
        return text
    if text.startswith(_PROGRAM) and is_program_name(text.removeprefix(_PROGRAM)):
        return text
    if re.fullmatch(rf"{_FLOATING_PROGRAM}(/[\w.+-]+)+", text):
        return text
    device = text.removeprefix(_DEVICE)
    has_inner_wildcard = "*" in device.removesuffix("*")
    is_path = device.startswith("/dev/") and not has_inner_wildcard
    if text.startswith(_DEVICE) and (is_path or is_cdi_name(device)):
        return text.rstrip("/")
    raise InvalidArgumentError(
        "must be privileged, gpus, runtime=NAME, credentials=NAME, floating-program=/PATH, devices, "
        "or device=/dev/NAME, which may end with *"
    )


def missing_grants(options: ContainerOptions, granted: Collection[str]) -> list[str]:
    """Return the grants that a container needs beyond those in `granted`."""
    is_privileged = options.privileged or any(hook.privileged for hook in options.hooks)
    needed = []
    if is_privileged or "host" in (options.pid, options.ipc):
        needed.append(_PRIVILEGED)
    if options.runtime:
        needed.append(_RUNTIME + options.runtime)
    if options.gpus:
        needed.append(_GPUS)
    needed += [_DEVICE + device.source for device in options.devices]
    return [need for need in needed if not any(_covers(grant, need) for grant in granted)]


def is_program_name(name: str) -> bool:
    """Whether the name is valid as the NAME in `docker-credential-NAME`."""
    return bool(re.fullmatch("[A-Za-z0-9][A-Za-z0-9_.-]{0,63}", name))


def program_grant(name: str) -> str:
    """Return the grant that lets a manager run `docker-credential-NAME`."""
    return _PROGRAM + name


def find_floating_program(grants: Iterable[str]) -> str:
    """Return the path of the program that routes the floating address to the node, or ""."""
    matching = (grant for grant in grants if grant.startswith(_FLOATING_PROGRAM))
    return next(matching, "").removeprefix(_FLOATING_PROGRAM)


def allow_flags(grants: Iterable[str]) -> str:
    """Return the flags of `swarmd daemon` that give these grants."""
    return " ".join(f"--allow {shlex.quote(grant)}" for grant in grants)


def _covers(grant: str, need: str) -> bool:
    """Whether a grant covers a need.

    A directory covers the devices in it, and a final `*` stands for any text.
    """
    if grant == _ALL_DEVICES:
        return need.startswith(_DEVICE)
    if grant.endswith("*"):
        return need.startswith(grant.removesuffix("*"))
    return need == grant or need.startswith(f"{grant}/")
