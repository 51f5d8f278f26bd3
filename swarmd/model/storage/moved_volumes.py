"""Decides what becomes of a service's volumes when a new image has its `VOLUME` at another path.

The agent applies this to kept anonymous volumes, and `swarmd up` to those that it has named.
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from swarmd.model.storage.writers import is_within


class FormerVolume(NamedTuple):
    """A volume that the service has had so far."""

    name: str
    path: str
    #: the paths of the mounts that the service had beside it
    other_paths: Collection[str] = ()


class VolumeFates(NamedTuple):
    """What becomes of the former volumes."""

    #: the paths of those that stay mounted
    kept_paths: frozenset[str]
    #: why the service must not start, or ""
    refusal: str = ""


def decide_fates(
    volumes: Iterable[FormerVolume],
    *,
    expected_paths: Collection[str] = (),
    declared_paths: Collection[str] = (),
    empty_paths: Collection[str] = (),
) -> VolumeFates:
    """Decide which volumes stay mounted, and whether the image has moved the data of another.

    The next container has a volume at each of `expected_paths` anyway.  `declared_paths` are those
    of the image's `VOLUME`s, and `empty_paths` those at which it would get a new volume for data.
    """
    kept_paths = set()
    refusal = ""
    for volume in volumes:
        new_paths = [path for path in empty_paths if path not in volume.other_paths]
        if volume.path in expected_paths or _is_nested(volume, declared_paths):
            kept_paths.add(volume.path)
        elif new_paths and not refusal:
            refusal = _describe_move(volume, min(new_paths))
    return VolumeFates(frozenset(kept_paths), refusal)


def _is_nested(volume: FormerVolume, declared_paths: Collection[str]) -> bool:
    """Whether the image has a `VOLUME` at another mount, inside which the volume has been so far.

    The volume then stays mounted.  Without it, PostgreSQL 18 would find the outer mount empty, and
    make a new database.  With it, it asks for an upgrade.
    """
    return any(
        is_within(volume.path, path) for path in volume.other_paths if path in declared_paths
    )


def _describe_move(volume: FormerVolume, path: str) -> str:
    return (
        f"its data is in volume {volume.name} at {volume.path}, but its image now has a VOLUME at "
        f"{path} instead, which would be empty. Go back to the former image. Then dump the data, and "
        f"load it into a new volume that you mount at {path}. Or mount the old volume there, in a file "
        "as an external one, if the new image can read its files as they are"
    )
