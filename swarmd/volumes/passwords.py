"""Saves the swarm's state before any data that depends on its new generated secrets.  Pure.

A generated secret exists only in the swarm's state.  An example is a database's password.  If the
database were backed up and the password were not, a swarm that is rebuilt from the backups could
not use that data.
"""

from collections.abc import Iterator

from swarmd.errors import PreconditionError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.payload import Secret, payload_ids
from swarmd.model.storage.operation import Action, Operation, Phase, operation_id
from swarmd.store.view import View
from swarmd.volumes._turns import TurnError
from swarmd.volumes.repository import last_good

_STATE_BACKUP_ID = operation_id("", 0, Action.BACKUP)


def check_passwords_saved(view: View, operation: Operation) -> None:
    """Raise WaitError while a backup's secrets are unsaved; PreconditionError if saving failed."""
    if not _needs_unsaved_secret(view, operation):
        return
    state_backup = view.operations().get(_STATE_BACKUP_ID)
    if (
        state_backup
        and state_backup.phase is Phase.FAILED
        and state_backup.queued_at >= operation.queued_at
    ):
        raise PreconditionError(
            "its generated secrets are in no backup, because that of the swarm's state has failed: "
            "`swarmd status` tells an administrator why"
        )
    raise TurnError("the swarm's state is saved first, because it has new generated secrets")


def are_passwords_due(view: View, state: Operation) -> bool:
    """Return whether the swarm's state should be saved now because of new generated secrets.

    After a failed attempt, that is true only if a backup has begun to wait for the secrets since.

    `state` is the record of the last backup of the swarm's state.
    """
    if state.phase is not Phase.FAILED:
        return any(_find_unsaved_secrets(view))
    return any(
        operation.queued_at > state.queued_at and _needs_unsaved_secret(view, operation)
        for operation in view.open_operations().values()
    )


def _needs_unsaved_secret(view: View, operation: Operation) -> bool:
    """Return whether the operation is a backup that depends on a secret which is not saved yet.

    All secrets of the stack count, because one service may encrypt what another one stores.
    """
    service = view.service_named(operation.service)
    if service is None or operation.action is not Action.BACKUP:
        return False
    spec = view.bound_spec(service)
    return any(
        secret.id in payload_ids(spec)
        or secret.spec.labels.get(NAMESPACE_LABEL) == spec.labels.get(NAMESPACE_LABEL)
        for secret in _find_unsaved_secrets(view)
    )


def _find_unsaved_secrets(view: View) -> Iterator[Secret]:
    state_backup = view.operations().get(_STATE_BACKUP_ID)
    backup = last_good(view, state_backup) if state_backup else None
    for secret in view.secrets().values():
        if secret.spec.generator and (backup is None or backup.at <= secret.meta.created_at):
            yield secret
