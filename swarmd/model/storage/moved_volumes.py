"""What becomes of a service's volume when a new image has its `VOLUME` at another path.

The agent applies this to kept anonymous volumes, and `swarmd up` to those that it has named.
"""

from collections.abc import Collection, Iterable

from swarmd.model.storage.writers import is_within


def is_nested(target: str, other_targets: Iterable[str], declared: Collection[str]) -> bool:
    """Whether the image has a `VOLUME` at another mount, inside which the volume has been so far.

    The volume then stays mounted.  Without it, PostgreSQL 18 would find the outer mount empty, and
    make a new database.  With it, it asks for an upgrade.
    """
    return any(is_within(target, path) for path in other_targets if path in declared)


def describe_moved_volume(volume: str, former_path: str, path: str) -> str:
    """Return why a service does not start with an image that has moved its `VOLUME`."""
    return (
        f"its data is in volume {volume} at {former_path}, but its image now has a VOLUME at {path} "
        "instead, which would be empty. Go back to the former image. Then dump the data, and load it "
        f"into a new volume that you mount at {path}. Or mount the old volume there, in a file as an "
        "external one, if the new image can read its files as they are"
    )
