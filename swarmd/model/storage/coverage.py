"""Decides which mounts of a spec a database dump covers, and which mounts no backup holds.

A *dump* is the output of a service's backup command.  It *covers* a mount if loading the dump
brings that mount's data back, so that the mount's files need not be saved.
"""

from collections.abc import Iterator

import msgspec

from swarmd.errors import InvalidArgumentError
from swarmd.model.settings import BACKUP, BACKUP_COMMAND
from swarmd.model.spec import Mount, ServiceSpec
from swarmd.model.storage.host_folders import belongs_to_host, list_folder_mounts
from swarmd.model.storage.volumes import DUMP_COVERS, MIRROR, volumes

#: The value of `DUMP_COVERS` for a dump that holds only a part of a volume.
COVERS_NONE = "none"
#: Many Compose files mount these without `:ro`, although nothing writes to them.
_TIME_ZONE_FILES = ("/etc/localtime", "/etc/timezone")


def list_data_mounts(spec: ServiceSpec) -> list[Mount]:
    """Return the volumes and host paths that a task may write to."""
    return [
        mount
        for mount in spec.mounts
        if mount.type in ("bind", "volume")
        and not (mount.read_only or mount.source.endswith(".sock"))
        and mount.source not in _TIME_ZONE_FILES
    ]


def list_dumped_mounts(spec: ServiceSpec) -> list[Mount]:
    """Return the mounts that the label `DUMP_COVERS` names.

    Even a service's only mount is not assumed to be covered, because it may hold uploads beside the
    database.
    """
    return [mount for mount in list_data_mounts(spec) if mount.target in _parse_targets(spec)]


def _list_copied_targets(spec: ServiceSpec) -> set[str]:
    """Return the targets of the named local volumes, which backups and mirrors can copy."""
    return {
        volume.target
        for volume in volumes(msgspec.to_builtins(spec))
        if volume.keeps_data and volume.is_local and not volume.device
    }


def describe_unloadable_dump(spec: ServiceSpec) -> str:
    """Return why a restore could not keep what it loads from the dump, or "" if it could."""
    copied = _list_copied_targets(spec)
    if copied or spec.labels.get(DUMP_COVERS):
        mounts = list_dumped_mounts(spec)
    else:
        # There is neither a label nor a named volume, so the data may be in any of the mounts.
        mounts = list_data_mounts(spec)
    targets = ", ".join(mount.target for mount in mounts if mount.target not in copied)
    if not targets:
        return ""
    return (
        f"a dump is loaded only into named volumes without options: to restore {spec.name}, first "
        f"scale it to 0, and mount such a volume at {targets}"
    )


def describe_unsaved_mounts(spec: ServiceSpec, *, is_owner: bool = True) -> Iterator[str]:
    """Yield a warning for each mount that backups leave out.

    If several services share their data and their node, only one of them, the *owner*, is dumped.
    `is_owner` says whether `spec` is that service.
    """
    saved = _list_copied_targets(spec) | _list_saved_folder_targets(spec)
    if is_owner and spec.labels.get(BACKUP_COMMAND):
        saved.update(mount.target for mount in list_dumped_mounts(spec))
        if warning := describe_unloadable_dump(spec):
            yield warning
    elif spec.labels.get(BACKUP_COMMAND):
        yield (
            f"backups do not run the {BACKUP_COMMAND} of {spec.name}, and copy its files instead: "
            f"give it a home of its own. Under `up`, you can instead move {BACKUP} and {MIRROR} to it"
        )
    for mount in list_data_mounts(spec):
        if mount.target not in saved:
            yield (
                f"backups leave out {mount.target} of {spec.name}: only named local volumes and "
                "folders with data are saved"
            )


def _list_saved_folder_targets(spec: ServiceSpec) -> set[str]:
    return {mount.target for mount in list_folder_mounts(spec) if not belongs_to_host(mount.path)}


def list_unsaved_mounts(spec: ServiceSpec) -> list[Mount]:
    """Return the writable mounts whose files no backup has."""
    folders = _list_saved_folder_targets(spec)
    return [mount for mount in list_uncopied_mounts(spec) if mount.target not in folders]


def describe_unmirrored_mounts(spec: ServiceSpec) -> Iterator[str]:
    """Yield a warning for each mount that a mirror leaves out."""
    for mount in list_uncopied_mounts(spec):
        yield f"the mirror leaves out {mount.target} of {spec.name}: only named local volumes are copied"


def list_uncopied_mounts(spec: ServiceSpec) -> list[Mount]:
    """Return the writable mounts that are not named local volumes."""
    copied = _list_copied_targets(spec)
    return [mount for mount in list_data_mounts(spec) if mount.target not in copied]


def check_dump_covers(spec: ServiceSpec) -> None:
    """Raise InvalidArgumentError if the label names a path that is not a writable mount."""
    for target in _parse_targets(spec):
        writable_targets = [mount.target for mount in list_data_mounts(spec)]
        if target not in writable_targets:
            advice = (
                f"choose among {', '.join(writable_targets)}"
                if writable_targets
                else "remove the label"
            )
            raise InvalidArgumentError(
                f"label {DUMP_COVERS}: {target} is not the target of a writable mount: {advice}"
            )


def _parse_targets(spec: ServiceSpec) -> list[str]:
    text = spec.labels.get(DUMP_COVERS, "")
    return [] if text == COVERS_NONE else list(filter(None, map(str.strip, text.split(","))))
