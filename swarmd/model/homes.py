"""When a node became the home of a sticky slot, or ceased to be.

The swarm's records can forget that: a restore turns them back, and a host that joins again gets a
new record.  So each host remembers its own changes, and reports them.
"""

from collections.abc import Mapping
from typing import TypeAlias

from swarmd.model.base import Record
from swarmd.ports import Timestamp

#: So many changes of one node are kept.  With `MOST_LABEL_CHARS`, they fit into its description.
MOST_CHANGES = 1000
MOST_LABEL_CHARS = 100


class HomeChange(Record, frozen=True, kw_only=True):
    """The latest change of one `swarmd.home.*` label of one node."""

    is_home: bool
    #: cluster time; 0 for a label that an older version wrote
    at: Timestamp


#: By label.
HomeChanges: TypeAlias = Mapping[str, HomeChange]
NO_CHANGES: HomeChanges = {}


class Lease(Record, frozen=True, kw_only=True):
    """How long a slot may run on a node that has lost the leader, in nanoseconds."""

    stop_after: int
    kill_after: int


#: By the slot's home label.
Leases: TypeAlias = Mapping[str, Lease]
NO_LEASES: Leases = {}


def newer(changes: HomeChanges, than: HomeChanges) -> HomeChanges:
    """Those of `changes` that `than` lacks, or has from an earlier time."""
    return {
        label: change
        for label, change in changes.items()
        if label not in than or change.at > than[label].at
    }


def merged(known: HomeChanges, more: HomeChanges) -> HomeChanges:
    """The later change of each label, within the limits."""
    both = {**known, **newer(more, known)}
    labels = (label for label in both if len(label) <= MOST_LABEL_CHARS)
    kept = sorted(labels, key=lambda label: (both[label].at, label))[-MOST_CHANGES:]
    return {label: both[label] for label in kept}
