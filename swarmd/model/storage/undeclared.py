"""Recognises the key-value stores whose images declare no volume for their data."""

from collections.abc import Sequence
from itertools import pairwise

from swarmd.model.names import image_basename

#: The images of Redis 8 and of current Valkey declare no `VOLUME` for the directory that they save to.
UNDECLARED_DATA = "/data"
_UNDECLARED_STORES = ("redis", "valkey")


def has_undeclared_data(image: str, entrypoint: Sequence[str], command: Sequence[str]) -> bool:
    """Whether this image and command start a Redis or Valkey that saves into `UNDECLARED_DATA`."""
    name = image_basename(image)
    if name not in _UNDECLARED_STORES or "bitnami" in image:  # Bitnami uses another directory
        return False
    disables_snapshots = ("--save", "") in pairwise(command)
    enables_log = ("--appendonly", "yes") in pairwise(command)
    if disables_snapshots and not enables_log:
        return False
    if any(f"{name}-server" in word or "redis-server" in word for word in (*entrypoint, *command)):
        return "--sentinel" not in command
    has_own_entrypoint = entrypoint and not entrypoint[-1].endswith("docker-entrypoint.sh")
    has_only_options = not command or command[0].startswith("-") or command[0].endswith(".conf")
    return has_only_options and not has_own_entrypoint
