"""Checks and adjusts a task's mounts for the engine.

An older engine silently ignores some options.  Without its subpath, for example, a task would see and
write to the whole volume.  Newer engines refuse these options to clients of an older API, in the
words that are used here.
"""

from collections.abc import Collection, Iterable, Iterator

from msgspec.structs import replace

from swarmd.errors import InvalidArgumentError
from swarmd.model.spec import BindOptions, Mount, TmpfsOptions, VolumeOptions
from swarmd.model.storage.folders import EMPTY, list_hidden_stores

Version = tuple[int, int]


def check_known(mounts: Iterable[Mount], api_version: Version) -> None:
    """Raises InvalidArgumentError for an option that an engine of this API does not know."""
    for mount in mounts:
        for since, option in _list_newer_options(mount):
            if api_version < since:
                raise InvalidArgumentError(
                    f"{option} needs API v{_format_version(since)} or newer, and this node's "
                    f"engine has v{_format_version(api_version)}: upgrade it, or keep the service "
                    "to nodes with a newer one"
                )


def hide_stores(mounts: Collection[Mount]) -> Iterator[Mount]:
    """Yield the mounts, with an empty directory in place of each store that the task must not see.

    A *store* is the volume with the uploaded versions of a project's directory (`storage.folders`).
    Only an empty subpath of it is mounted.  Dropping the mount would let a prune remove the store.
    """
    hidden = list_hidden_stores(mounts)
    for mount in mounts:
        if mount.source in hidden:
            options = replace(mount.volume_options or VolumeOptions(), subpath=EMPTY)
            yield replace(mount, volume_options=options)
        else:
            yield mount


def _list_newer_options(mount: Mount) -> Iterator[tuple[Version, str]]:
    """Yield the mount's options that not every engine knows, each with its first API version."""
    if (mount.bind_options or BindOptions()).read_only_force_recursive:
        yield (1, 44), "BindOptions.ReadOnlyForceRecursive"
    if (mount.volume_options or VolumeOptions()).subpath:
        yield (1, 45), "VolumeOptions.Subpath"
    if (mount.tmpfs_options or TmpfsOptions()).options:
        yield (1, 46), "TmpfsOptions.Options"


def _format_version(version: Version) -> str:
    return ".".join(map(str, version))
