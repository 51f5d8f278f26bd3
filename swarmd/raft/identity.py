"""Creates, reads and deletes a disk's Raft id, and the journal that must exist with it.

A Raft id is valid until its disk is wiped.  It is random and never reused, since a wiped disk with
an old id could vote twice in a term (defect D13 in `tests/unit/raft`).  For the same reason a disk
that has an id but no journal is refused.  A crash cannot cause that state, because the journal is
written before the id.
"""

import errno

from swarmd.errors import StateError
from swarmd.ports import Disk, Random
from swarmd.raft.interface import RaftConfig, RaftID
from swarmd.raft.journalfile import JournalFile, NoSpaceError
from swarmd.raft.membership import founding_entries
from swarmd.raft.records import Log, extend
from swarmd.raft.seal import SALT_BYTES, Sealer

#: The folder with all of a member's files.
FOLDER = "raft/"
_ID_FILE = "raft/id"
#: Holds a retired id while a full disk prevents recording the retirement elsewhere.
_RETIRED_ID_FILE = "raft/former-id"


def read_id(disk: Disk) -> RaftID | None:
    """Return the disk's Raft id, or None if it has none yet.

    Blocks; raises OSError, StateError.
    """
    data = disk.read(_ID_FILE)
    if data is None:
        return None
    text = data.decode("ascii", "replace").strip()
    if not text.isdecimal():
        raise StateError(f"{_ID_FILE} does not hold a raft id")
    return RaftID(text)


def bootstrap(disk: Disk, sealer: Sealer, random: Random, config: RaftConfig) -> RaftID:
    """Create a cluster with this disk's member as its only voter.

    Blocks.  Raises StateError if the disk is in use, JournalError, OSError.
    """
    me = new_id(disk, random)
    log = Log()
    extend(log, founding_entries([me]))
    log.setCurrentTerm(1, None)
    return _create_member_files(disk, sealer, random, config, me, log)


def join(disk: Disk, sealer: Sealer, random: Random, config: RaftConfig) -> RaftID:
    """Prepare a disk for joining a cluster, and return its new Raft id.

    The member does not campaign until its log names it as a voter.

    Blocks.  Raises StateError if the disk is in use, JournalError, OSError.
    """
    return _create_member_files(disk, sealer, random, config, new_id(disk, random), Log())


def wipe(disk: Disk) -> None:
    """Delete the disk's Raft id and all its Raft files.  Blocks; raises OSError."""
    disk.delete(_ID_FILE)
    for name in disk.list(FOLDER):
        disk.delete(name)


def retire(disk: Disk) -> None:
    """Delete the Raft files as `wipe` does, in a way that also works on a full disk.

    The id file is renamed, which needs no space.  `retired_id` returns the id until the next
    `wipe`, so that records which mention the id can be updated later.
    """
    if disk.read(_ID_FILE) is not None:
        disk.rename(_ID_FILE, _RETIRED_ID_FILE)
    for name in disk.list(FOLDER):
        if name != _RETIRED_ID_FILE:
            disk.delete(name)


def retired_id(disk: Disk) -> RaftID | None:
    """Return the id that `retire` set aside, or None.  Blocks; raises OSError."""
    data = disk.read(_RETIRED_ID_FILE)
    return None if data is None else RaftID(data.decode("ascii", "replace").strip())


def new_id(disk: Disk, random: Random) -> RaftID:
    """Wipe a disk that has no id, and return a random id for it.

    Blocks; raises StateError, OSError.
    """
    if read_id(disk) is not None:
        raise StateError("this disk is a raft member already")
    wipe(disk)  # remove the leftovers of an interrupted call
    return RaftID(str(int.from_bytes(random.token(8), "big") >> 1))


def _create_member_files(
    disk: Disk, sealer: Sealer, random: Random, config: RaftConfig, me: RaftID, log: Log
) -> RaftID:
    """Write the journal and then the id file; return the id."""
    journal = JournalFile(
        disk,
        sealer,
        step_bytes=config.journal_step_bytes,
        segment_bytes=config.segment_bytes,
    )
    try:
        journal.write(log.take(), random.token(SALT_BYTES))
    except NoSpaceError as error:
        raise OSError(errno.ENOSPC, "no space left for the raft journal") from error
    finally:
        journal.close()
    keep_id(disk, me)
    return me


def keep_id(disk: Disk, me: RaftID) -> None:
    """Store the id; the disk must already have a journal.  Blocks; raises OSError."""
    disk.write(_ID_FILE, me.encode() + b"\n")
