"""Keeps a limited caller from storing Compose files that an administrator would later deploy.

A limited caller has a token or user with restricted rights, and a grant permits such a caller one
more thing, such as a bind mount. The web console can deploy the files of a stack's revision again,
if their `inputs` are stored too. A deployment that changes no object needs no grant, yet it stores
its files. Without this check, a caller could store files that it may not deploy, and wait for an
administrator to deploy them. This module does no I/O.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.api.access.writes import check_changes
from swarmd.errors import NotPermittedError
from swarmd.model.deployment.stack import StackRevision
from swarmd.model.user import Caller
from swarmd.stacks.content import revisions
from swarmd.store.entry import Change, Delete, Kind, PutStackRevision
from swarmd.store.view import View


def strip_untrusted_inputs(
    view: View, changes: Sequence[Change], caller: Caller
) -> Iterator[Change]:
    """Yield the changes, and strip the inputs from files that the caller may not deploy.

    Files are stripped if they are new, and the stack's services need grants that the caller lacks.
    If the revision already has stored files, the stored files are kept instead.
    """
    for change in changes:
        if isinstance(change, PutStackRevision) and _is_untrusted(view, change.record, caller):
            revision = change.record
            files = tuple(replace(file, inputs=None) for file in revision.files)
            for stored in revisions(view, revision.stack):
                if stored.number == revision.number and stored.files:
                    files = stored.files
            yield replace(change, record=replace(revision, files=files))
        else:
            yield change


def _is_untrusted(view: View, revision: StackRevision, caller: Caller) -> bool:
    if not any(file.inputs for file in revision.files):
        return False
    if any(stored.files == revision.files for stored in revisions(view, revision.stack)):
        return False
    # Removing a service needs all the grants that the service needs. So test whether the caller
    # could remove the stack's services.
    removal = [
        Delete(kind=Kind.SERVICE, id=service.id) for service in view.services_in(revision.stack)
    ]
    try:
        check_changes(view, removal, view.time, caller)
    except NotPermittedError:
        return True
    return False
