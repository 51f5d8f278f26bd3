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
    """A value of `--allow` in normal form.  Raises InvalidArgumentError."""
    if text in (_PRIVILEGED, _GPUS, _ALL_DEVICES) or re.fullmatch(rf"{_RUNTIME}[\w.-]+", text):
        return text
    if text.startswith(_PROGRAM) and is_program_name(text.removeprefix(_PROGRAM)):
        return text
    if re.fullmatch(rf"{_FLOATING_PROGRAM}(/[\w.+-]+)+", text):
        return text
    device = text.removeprefix(_DEVICE)
    is_path = device.startswith("/dev/") and "*" not in device[:-1]
    if text.startswith(_DEVICE) and (is_path or is_cdi_name(device)):
        return text.rstrip("/")
    raise InvalidArgumentError(
        "must be privileged, gpus, runtime=NAME, credentials=NAME, floating-program=/PATH, devices, "
        "or device=/dev/NAME, which may end with *"
    )


def missing_grants(options: ContainerOptions, granted: Collection[str]) -> list[str]:
    """The grants that a container needs beyond those in `granted`."""
    is_privileged = options.privileged or any(hook.privileged for hook in options.hooks)
    needed = [
        *([_PRIVILEGED] if is_privileged or "host" in (options.pid, options.ipc) else []),
        *([_RUNTIME + options.runtime] if options.runtime else []),
        *([_GPUS] if options.gpus else []),
        *(_DEVICE + device.source for device in options.devices),
    ]
    return [need for need in needed if not any(_covers(grant, need) for grant in granted)]


def is_program_name(name: str) -> bool:
    """Whether it can follow `docker-credential-`."""
    return bool(re.fullmatch("[A-Za-z0-9][A-Za-z0-9_.-]{0,63}", name))


def program_grant(name: str) -> str:
    """The grant that lets a manager run `docker-credential-NAME`."""
    return _PROGRAM + name


def find_floating_program(grants: Iterable[str]) -> str:
    """The path of the program that leads the floating address to the node; empty without one."""
    found = (grant for grant in grants if grant.startswith(_FLOATING_PROGRAM))
    return next(found, "").removeprefix(_FLOATING_PROGRAM)


def allow_flags(grants: Iterable[str]) -> str:
    """The flags of `swarmd daemon` that give these grants."""
    return " ".join(f"--allow {shlex.quote(grant)}" for grant in grants)


def _covers(grant: str, need: str) -> bool:
    """A directory covers the devices in it, and a final `*` stands for any text."""
    if grant == _ALL_DEVICES:
        return need.startswith(_DEVICE)
    return need == grant or need.startswith(grant[:-1] if grant.endswith("*") else f"{grant}/")
