"""Serves the data of secrets and configs to the nodes whose tasks use them.

A node gets only the data that its own tasks refer to, while they are wanted and have not ended.  It
requests one item at a time, so a task may have any number.  The data is never part of a message
that the agent stores on disk.
"""

from swarmd.errors import NotFoundError, NotPermittedError
from swarmd.model.assignment import PayloadData, PayloadRequest
from swarmd.model.ids import NodeID
from swarmd.model.payload import Secret, payload_references, unseal
from swarmd.model.task import Task
from swarmd.ports import Crypto
from swarmd.store.view import View


def payload_for(
    view: View, crypto: Crypto, node_id: NodeID, request: PayloadRequest
) -> PayloadData:
    """Return the data of the secret or config that a node requests for one of its tasks.

    Raises NotPermittedError if the node has no such task that needs it, NotFoundError if it was
    removed, WireError if its key was destroyed.
    """
    task = view.task(request.task_id)
    if task is None or task.node_id != node_id:
        raise NotPermittedError(f"task {request.task_id} is not assigned to node {node_id}")
    if not task.is_active:
        raise NotPermittedError(
            f"task {task.id} has ended or is being stopped: it needs no {request.kind}"
        )
    if request.id not in _referenced_ids(view, task, request.kind):
        raise NotPermittedError(f"task {task.id} does not use {request.kind} {request.id}")
    find_payload = view.secret if request.kind == "secret" else view.config
    payload = find_payload(request.id)
    if payload is None:
        raise NotFoundError(request.kind, request.id)
    templating = payload.spec.templating
    return PayloadData(
        data=unseal(crypto, payload) if isinstance(payload, Secret) else payload.data,
        templating=templating.name if templating else "",
    )


def _referenced_ids(view: View, task: Task, kind: str) -> set[str]:
    """Return the ids of the secrets, or of the configs, in a task's spec."""
    stored = view.stored_spec(task.service_id, task.spec_version)
    container = stored.spec.task_template.container_spec if stored else None
    return {reference.id for reference in payload_references(container) if reference.kind == kind}
