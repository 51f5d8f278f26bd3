"""Reconciles log and snapshot at start, since a crash may have come between their writes."""

from swarmd.raft.interface import CorruptError
from swarmd.raft.records import Log
from swarmd.raft.snapshot import Head


def reconcile(log: Log, head: Head | None, keep_entries: int) -> None:
    """Trim or reset the log so that it is consistent with the snapshot.

    `head` is the snapshot's metadata, or None if there is no snapshot.  If the log holds the
    snapshot's last entry, the entries after it are kept, because they may have been acknowledged.
    If the log ends earlier, or holds another entry at that index, the snapshot came from a leader,
    and the log restarts from it.  Raises CorruptError if entries are missing between the snapshot
    and the log.
    """
    if head is None:
        if log.entries and log.first_index > 1:
            raise CorruptError(
                f"the journal begins with entry {log.first_index}, without a snapshot"
            )
        return
    log.membership.rebase(head.index, head.configuration)
    if log.entries and log.first_index > head.index:
        raise CorruptError(
            f"entries {head.index + 1} to {log.first_index - 1} are in neither journal nor snapshot"
        )
    if log.entries and log.term_at(head.index) == head.term:
        log.compact(head.index, keep_entries)
        return
    log.clear()
    log.add(*head.previous)
    log.add(*head.last)
