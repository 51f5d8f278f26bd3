"""Applies the checks and effects that every write of a client passes before it is committed.

The checks enforce quotas, and keep a write from damaging data. The effects suspend a stack's
following of a Git branch, track stacks with a TTL, let backups follow a renamed service, and add a
revision to the history of each changed stack.
"""

from collections.abc import Sequence

from swarmd.api.writes._data_guards import check_data_guards
from swarmd.api.writes._stored_files import strip_untrusted_inputs
from swarmd.api.writes.backups import add_inherited_backups
from swarmd.api.writes.handover_guards import guard_handovers
from swarmd.api.writes.quota import check_quotas
from swarmd.model.user import Caller
from swarmd.ports import Timestamp
from swarmd.stacks.branches import add_suspensions
from swarmd.stacks.expiring import track_expiries
from swarmd.stacks.recording import Author, Remarks, add_remarks, recorded
from swarmd.store.entry import Change
from swarmd.store.view import View

_NO_REMARKS = Remarks()


def check_refusals(view: View, changes: Sequence[Change], now: Timestamp) -> None:
    """Raise SwarmError if a quota or a data guard refuses the changes.

    A dry run calls this too, so that a deployment is refused before its first write.
    """
    check_quotas(view, changes, now)
    check_data_guards(view, changes)


def apply_policies(
    view: View,
    changes: Sequence[Change],
    now: Timestamp,
    author: Author,
    caller: Caller | None,
    remarks: Remarks = _NO_REMARKS,
) -> Sequence[Change]:
    """Return the changes with their effects on stacks and backups.  Raises SwarmError."""
    check_refusals(view, changes, now)
    changes = guard_handovers(view, changes, now, author, remarks.source)
    changes = add_suspensions(view, changes, author, caller, remarks.source)
    changes = track_expiries(view, changes, author)
    changes = add_inherited_backups(view, changes, now)
    changes = recorded(view, changes, now, author)  # adds the stacks' revisions
    if caller and not caller.rights.is_root:
        changes = list(strip_untrusted_inputs(view, changes, caller))
    return add_remarks(view, changes, remarks) if any(remarks) else changes
