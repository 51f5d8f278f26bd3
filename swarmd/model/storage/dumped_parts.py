"""Which files a database dump replaces in a volume that is mounted by subpaths.

Such a *divided* volume may hold the files of several services, so a backup saves it as files.  That
includes the database's files, which are copied while they change and so may be inconsistent.  A
restore therefore deletes the database's files before it loads the dump.
"""

from collections.abc import Iterable, Sequence

from swarmd.lib.advice import Advice, NextStep
from swarmd.model.base import Record
from swarmd.model.settings import BACKUP_COMMAND
from swarmd.model.spec import Mount, ServiceSpec
from swarmd.model.storage.coverage import COVERS_NONE, list_data_mounts, list_dumped_mounts
from swarmd.model.storage.databases import locate_database_files
from swarmd.model.storage.folders import FILE_SUFFIX, get_subpath
from swarmd.model.storage.volumes import DUMP_COVERS
from swarmd.ports.trees import ROOT


class DumpedParts(Record, frozen=True, kw_only=True):
    """The paths of a divided volume that a dump fills."""

    volume: str
    paths: tuple[str, ...] = ()
    #: the paths below `paths` that are mounted for something else, and so must not be deleted
    spared: tuple[str, ...] = ()


def list_dumped_parts(spec: ServiceSpec, sharers: Iterable[ServiceSpec]) -> list[DumpedParts]:
    """Return an entry for each divided volume that the dumped service mounts, by the mount's source.

    `sharers` are the services that share its home.  Without the label `DUMP_COVERS`, the dump is
    assumed to cover the directory of a known database.
    """
    mounts = [*spec.mounts, *(mount for other in sharers for mount in list_data_mounts(other))]
    mounts = [mount for mount in mounts if mount.type == "volume"]
    divided = {mount.source for mount in mounts if _get_path(mount) != ROOT}
    if spec.labels.get(DUMP_COVERS):
        covered = [(mount.source, _get_path(mount)) for mount in list_dumped_mounts(spec)]
    else:
        covered = [(name, path.strip("/") or ROOT) for name, path in locate_database_files(spec)]
    parts = []
    own_sources = {mount.source for mount in spec.mounts}
    for volume in sorted(divided & own_sources):
        dumped_paths = {path for source, path in covered if source == volume}
        other_paths = {
            _get_path(mount) for mount in mounts if mount.source == volume
        } - dumped_paths
        spared = (
            other for other in other_paths if any(is_below(other, path) for path in dumped_paths)
        )
        parts.append(
            DumpedParts(
                volume=volume, paths=tuple(sorted(dumped_paths)), spared=tuple(sorted(spared))
            )
        )
    return parts


def advise_on_unknown_parts(spec: ServiceSpec, sharers: Iterable[ServiceSpec]) -> Advice | None:
    """Say why no dump can be restored, if its database may be anywhere in a divided volume."""
    if spec.labels.get(DUMP_COVERS) or any(locate_database_files(spec)):
        return None
    divided = {parts.volume for parts in list_dumped_parts(spec, sharers)}
    writable = list_data_mounts(spec)
    # A single file beside a directory is the server's configuration.
    candidates = [mount for mount in writable if not mount.source.endswith(FILE_SUFFIX)] or writable
    if divided.isdisjoint(mount.source for mount in candidates):
        return None
    cause = (
        f"the dumps of {spec.name} cannot be restored yet: it writes to a volume that is mounted by "
        f"subpaths, and nothing says which of those files its {BACKUP_COMMAND} stands for"
    )
    return Advice(cause, _list_covering_steps(spec.name, [mount.target for mount in candidates]))


def _list_covering_steps(service: str, targets: Sequence[str]) -> list[NextStep]:
    steps = [
        NextStep(
            f"load them into an empty {target}, if that holds nothing but the database",
            ("swarmd", "service", "update", "--dump-covers", target, service),
        )
        for target in targets
    ]
    cost = "a server's files were copied while they changed, and may be damaged"
    return [
        *steps,
        NextStep(
            "load them over the saved files",
            ("swarmd", "service", "update", "--dump-covers", COVERS_NONE, service),
            cost,
        ),
    ]


def is_below(path: str, directory: str) -> bool:
    """Whether a path of a volume is inside that directory, which may be the root."""
    return path != ROOT and (directory == ROOT or path.startswith(f"{directory}/"))


def _get_path(mount: Mount) -> str:
    return get_subpath(mount) or ROOT
