"""Finds the folders of the host in which a service may keep data.

A *host folder* is the source of a writable bind mount, or the directory that a local volume binds
by its driver's options.  Only the node can tell whether it is on a network file system.
"""

import hashlib
import posixpath
from collections.abc import Iterable
from typing import NamedTuple
from urllib.parse import quote

import msgspec

from swarmd.lib.memo import Memo
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.volumes import volumes
from swarmd.model.storage.writers import holds_data, is_within

#: What a task writes to these is not meant to last.
_SCRATCH_PATHS = ("/tmp", "/var/tmp")  # noqa: S108
#: The host would not survive if the content of one of these were replaced.
_HOST_PATHS = ("/etc", "/home", "/root", "/usr", "/usr/local", "/usr/share", "/var", "/var/lib")
_HOST_TREES = (
    *("/bin", "/boot", "/lib", "/lib64", "/sbin", "/usr/bin", "/usr/lib", "/usr/sbin"),
    *("/etc/swarmd", "/var/lib/containerd", "/var/lib/swarmd"),
)
_MAX_NAME_CHARS = 200


class FolderMount(NamedTuple):
    """A mount of a host folder."""

    #: the host's path, before its templates are expanded
    path: str
    #: the mount's source: that path as the spec has it, or the name of a volume
    source: str
    target: str


@Memo
def list_folder_mounts(spec: ServiceSpec) -> tuple[FolderMount, ...]:
    """Return the spec's mounts of host folders, without sockets and the system's own files."""
    mounts = [
        FolderMount(mount.source, mount.source, mount.target)
        for mount in spec.mounts
        if mount.type == "bind" and not mount.read_only
    ]
    if any(mount.volume_options and mount.volume_options.driver_config for mount in spec.mounts):
        mounts += [
            FolderMount(volume.device, volume.name, volume.target)
            for volume in volumes(msgspec.to_builtins(spec))
            if volume.is_writable and volume.is_local and volume.device
        ]
    return tuple(mount for mount in mounts if _may_hold_data(mount.path))


def _may_hold_data(path: str) -> bool:
    is_new_each_time = ".Task.ID" in path or ".Task.Name" in path
    if is_new_each_time or not path.startswith(("/", "{{")):
        return False
    return holds_data(normalise(path)) and normalise(path) not in _SCRATCH_PATHS


def normalise(path: str) -> str:
    """Return an absolute path without `..` and needless slashes."""
    return posixpath.normpath("/" + path.lstrip("/"))


def belongs_to_host(path: str) -> bool:
    """Whether a folder has the host's own files, so that swarmd neither copies nor replaces it."""
    path = normalise(path)
    return path in _HOST_PATHS or any(is_within(path, tree) for tree in _HOST_TREES)


def select_outermost(paths: Iterable[str]) -> tuple[str, ...]:
    """Return those of the normalised paths that lie in none of the others, sorted."""
    distinct = set(paths)
    return tuple(
        path
        for path in sorted(distinct)
        if not any(is_within(path, other) for other in distinct - {path})
    )


def name_in_backup(path: str) -> str:
    """Return the name under which a backup has the folder.  No volume can have such a name."""
    name = quote(path, safe="")
    if len(name) <= _MAX_NAME_CHARS:
        return name
    return f"{name[:_MAX_NAME_CHARS]}-{hashlib.sha256(path.encode()).hexdigest()[:16]}"


def is_folder_name(name: str) -> bool:
    """Whether a name in a backup is that of a host folder."""
    return name.startswith("%")
