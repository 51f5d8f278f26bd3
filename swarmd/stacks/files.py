"""Finds and updates the Compose files from which a stack was deployed.  This module does no I/O.

The files are stored in the stack's *revisions*, the numbered snapshots that deployments create.
"""

import re
from collections.abc import Sequence

from msgspec.structs import replace

from swarmd.model.deployment.files import StackFile
from swarmd.stacks.content import ROLLBACK, revisions
from swarmd.stacks.recording import catch_up
from swarmd.store.entry import Change, PutStackRevision
from swarmd.store.view import View

_WHOLE_ROLLBACK = re.compile(rf"{ROLLBACK} to (\d+)$")


def find_files(view: View, stack: str) -> tuple[StackFile, ...]:
    """Return the files of the last deployment that was not rolled back, if it is still kept."""
    rollback_target = None
    for revision in reversed(revisions(view, stack)):
        if rollback_target is not None and revision.number > rollback_target:
            continue
        if revision.files or revision.source:
            return revision.files
        if match := _WHOLE_ROLLBACK.search(revision.action):
            rollback_target = int(match[1])
    return ()


def refresh_files(view: View, stack: str, files: Sequence[StackFile]) -> list[Change]:
    """Return the change that stores a project's files in the newest revision.

    This is needed when a deployment changes nothing, because it then makes no revision of its own.
    """
    history = revisions(view, stack)
    if not (history and files and files[0].inputs) or files == find_files(view, stack):
        return []
    if any(isinstance(change, PutStackRevision) for change in catch_up(view, stack)):
        return []  # the leader has rolled the newest revision back
    return [PutStackRevision(record=replace(history[-1], files=files))]
