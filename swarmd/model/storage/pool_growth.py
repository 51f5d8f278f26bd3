"""Decides whether and how far the file that holds a node's pool grows.

A *pool* is the btrfs file system for mirrored volumes.  If it lives in a file on the engine's disk,
that file leaves a *reserve* of the disk free for the engine.
"""

from enum import StrEnum

from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.golang import size_text
from swarmd.ports.meters import DiskSpace
from swarmd.ports.pool import PoolFile, PoolInfo

_GIB = 1 << 30
#: A pool's file leaves at least this much of its disk free.
MIN_RESERVE_BYTES = 2 * _GIB
#: It also leaves a fifth of the disk free, so that no image is pruned to make room for it.
_RESERVE_DIVISOR = 5
#: What stays free beside the room for a restore, for the writes between two inspections.
_HEADROOM_BYTES = 2 * _GIB
#: A pool does not grow by less than this.
_MIN_STEP_BYTES = 256 << 20


class Shortage(StrEnum):
    """Why a filling pool does not grow.  This is the subject of its node's fault."""

    #: nobody has asked for a file that grows
    FIXED_FILE = "fixed-file"
    DEVICE = "device"
    #: the disk has no room beyond the reserve
    RESERVE = "reserve"
    #: the last attempt has failed, or does not end
    ERROR = "error"


def count_reserve(disk: DiskSpace) -> int:
    """Return the bytes that must stay free on the engine's disk."""
    return max(disk.total_bytes // _RESERVE_DIVISOR, MIN_RESERVE_BYTES)


def count_available(disk: DiskSpace) -> int:
    """Return the bytes of this disk that a pool's file may still take, in whole growth steps."""
    beyond_reserve = max(disk.free_bytes - count_reserve(disk), 0)
    return beyond_reserve // _MIN_STEP_BYTES * _MIN_STEP_BYTES


def choose_size(
    file: PoolFile, space: DiskSpace, incoming_bytes: int = 0, *, is_requested: bool = False
) -> int:
    """Return the size that a pool's file should have, which is never less than it has.

    A pool has enough room if it could hold its data twice, as a restore needs, plus some headroom.
    A pool that lacks room grows beyond that by half of its data, so that it rarely has to grow.
    """
    available_bytes = count_available(file.disk)
    if file.unfinished_bytes:  # `space` does not show yet what the file has gained
        return min(file.unfinished_bytes, file.size_bytes + available_bytes)
    data_bytes = space.used_bytes
    # Do not grow for data that could never fit, because a file never shrinks again.
    if incoming_bytes <= space.free_bytes + available_bytes:
        data_bytes += incoming_bytes
    missing_bytes = 2 * data_bytes + _HEADROOM_BYTES - space.total_bytes
    if missing_bytes <= 0 or not (file.grows or is_requested):
        return file.size_bytes
    target_bytes = file.size_bytes + missing_bytes + max(data_bytes // 2, _GIB)
    return min(_round_up(target_bytes), file.size_bytes + available_bytes)


def choose_first_size(disk: DiskSpace) -> int:
    """Return the size of a new pool that grows by itself.

    Raises PreconditionError if none fits.
    """
    if count_available(disk) < _GIB:
        raise PreconditionError(_describe_reserve(disk))
    return choose_size(PoolFile(grows=True, disk=disk), DiskSpace())


def choose_requested_size(info: PoolInfo, size_bytes: int | None) -> int | None:
    """Return the size for `volume pool grow`, or None for a device.

    Raises SwarmError with the remedy.
    """
    if not info.is_separate:
        raise PreconditionError(
            "the engine's own disk is the pool: free space on it, or enlarge it"
        )
    file = info.file
    if file is None:
        if size_bytes is not None:
            raise InvalidArgumentError(
                "this pool is on a device: enlarge that, and run this command without --size"
            )
        return None
    if size_bytes is not None:
        if size_bytes < file.size_bytes:
            raise InvalidArgumentError(
                f"the pool has {size_text(file.size_bytes)}: it cannot shrink"
            )
        return size_bytes
    if not (count_available(file.disk) or file.unfinished_bytes):
        raise PreconditionError(
            f"{_describe_reserve(file.disk)}. Only with --size does the pool take of that reserve"
        )
    return choose_size(file, info.space, is_requested=True)


def _describe_reserve(disk: DiskSpace) -> str:
    return (
        f"the disk has {size_text(disk.free_bytes)} free, and keeps "
        f"{size_text(count_reserve(disk))} for the engine: free space on it, or enlarge it"
    )


def find_shortage(info: PoolInfo) -> Shortage | None:
    """Return what keeps a separate pool from growing by itself, or None if nothing does."""
    if info.file is None:
        return Shortage.DEVICE
    if not count_available(info.file.disk):
        return Shortage.RESERVE
    return None if info.file.grows else Shortage.FIXED_FILE


def advise_on_room(info: PoolInfo, node: str, incoming_bytes: int) -> str:
    """Say how a pool gets room for `incoming_bytes`.  `node` names its node in a command."""
    if not info.is_separate:
        return "free space on the engine's disk, or enlarge it"
    command = f"swarmd volume pool grow {node}"
    file = info.file
    if file is None:
        return f"enlarge the pool's device, and then run `{command}`"
    if info.space.free_bytes + count_available(file.disk) < incoming_bytes:
        return (
            "free space on the pool's disk, or enlarge it, since it keeps "
            f"{size_text(count_reserve(file.disk))} for the engine"
        )
    size = choose_size(file, info.space, incoming_bytes, is_requested=True)
    exact = f"{size // _GIB}G" if size % _GIB == 0 else str(size)
    return f"run `{command} --size {exact}`"


def _round_up(size_bytes: int) -> int:
    """Round up to whole GiB."""
    whole_gib = (size_bytes + _GIB - 1) // _GIB
    return whole_gib * _GIB
