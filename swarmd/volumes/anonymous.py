"""Gives the anonymous volume of a task a name, on this node.

The engine cannot rename a volume.  So a named volume is created, and the anonymous volume's data
directory is renamed to take the place of the new volume's empty one.  That is atomic, and copies
nothing.  A mount follows its directory: a running task goes on writing to the same files.  The
engine still lists the anonymous volume afterwards, although its directory is gone.

`VolumeFiles.has_files` has three results: True if the directory has files, False if it is empty, and
None if it is missing, or swarmd cannot see it.
"""

import msgspec

from swarmd.errors import PreconditionError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.ports import Engine, Volume
from swarmd.ports.volumes import VolumeFiles


class NameOrder(msgspec.Struct, frozen=True, kw_only=True):
    """A manager's request to name a task's anonymous volume."""

    task_id: str
    stack: str
    volume: str
    #: candidate names; the first whose volume has neither files nor a running container is used
    names: tuple[str, ...]


async def name_volume(engine: Engine, files: VolumeFiles, order: NameOrder) -> str:
    """Move the files to a named volume, and return its name.  Raises SwarmError or OSError."""
    volumes = {volume.name: volume for volume in await engine.list_volumes()}
    old = volumes.get(order.volume)
    container_names = (*old.running, *old.stopped) if old else ()
    if old is None or not any(
        container.endswith(f".{order.task_id}") for container in container_names
    ):
        raise PreconditionError("the task no longer has that volume: run `swarmd up` again")
    if old.driver != "local" or old.options or await files.has_files(old.path) is None:
        raise PreconditionError(
            f"swarmd does not see the files of volume {old.name}: run it on the engine's host, "
            "outside any container"
        )
    for name in order.names:
        new = volumes.get(name) or await engine.create_volume(name, {NAMESPACE_LABEL: order.stack})
        is_plain = new.driver == "local" and not new.options
        # The named volume's directory may be empty or missing, but no files may be overwritten.
        if is_plain and not new.running and not await files.has_files(new.path):
            # The mark is a file beside the directory.  It stays behind, for `was_named`.
            await files.mark(old.path)
            await files.rename([(old.path, new.path)])
            return name
    # The last candidate's name ends with the current time in seconds.  So it can be taken only by a
    # request of the same second, and a retry gets another name.
    raise PreconditionError(f"volume {order.names[-1]} was made in this very second: try again")


async def was_named(files: VolumeFiles, volume: Volume) -> bool:
    """Return whether `name_volume` has moved this volume's files away.

    Such a volume still has its mark, while its directory is missing.
    """
    return await files.is_marked(volume.path) and await files.has_files(volume.path) is None
