"""Finds the nodes whose swarmd has no room for its own state.  Pure.

The state directory need not be on the engine's disk, which `hosts` watches.  A node reports this
fault when a write has found no room, so it covers quotas too.
"""

import re

from swarmd.health.problem import CERTAIN, Facts, Problem, Topic
from swarmd.lib.printable import quote_word
from swarmd.model.faults import FaultKind, fault_key
from swarmd.model.node import Node
from swarmd.model.receiver import Severity
from swarmd.model.spec import SECOND
from swarmd.ports.disk import RAFT_FOLDER

#: A node names the folder, which is put into an advised command only if it is this plain.
_PLAIN_PATH = re.compile(r"/[\w./-]*", re.ASCII)


def advise_measuring(folder: str) -> str:
    """Return the command that shows what takes up the disk of a folder."""
    if not _PLAIN_PATH.fullmatch(folder):
        return "df -h"
    return f"du -xh --max-depth 3 $(stat -Lc %m {folder}) | sort -h | tail"


def find_full_state_disk(node: Node, facts: Facts) -> Problem | None:
    """Return the problem of a node that reports no room in its state directory, or None."""
    report = facts.reports.get(node.id)
    if report is None:
        return None
    fault = next((fault for fault in report.faults if fault.kind == FaultKind.STATE_DISK), None)
    if fault is None:
        return None
    name = node.hostname or node.id
    if fault.subject == RAFT_FOLDER:
        effect = "This manager accepts no change"
    else:
        effect = "This node starts no task"
    return Problem(
        key=fault_key(FaultKind.STATE_DISK, node.id),
        topic=Topic.DISK,
        severity=Severity.CRITICAL,
        title=f"the disk with swarmd's state on {name} is full",
        cause=f"{fault.detail} has no room. {effect} until it has, and then resumes by itself. "
        "Delete nothing in that folder",
        command=f"{advise_measuring(fault.detail)}    # on {quote_word(name)}",
        since=report.received_at - fault.age_s * SECOND,
        grace=CERTAIN,
        node_id=node.id,
        outlook="Make room there",
        needs_action=True,
    )
