"""Finds the differences between two revisions of a stack.

A *revision* is a numbered snapshot of a stack's objects.  The differences have the same form as
those in the preview of a deployment.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from swarmd.explain import fields
from swarmd.explain.differences import Difference, FieldChange, field_changes
from swarmd.model.deployment.stack import StackObject
from swarmd.model.ids import NetworkID
from swarmd.model.network import Network, NetworkSpec
from swarmd.stacks.content import KINDS
from swarmd.store.stacks import content_at
from swarmd.store.tables import Tables
from swarmd.store.view import View


def compared(view: View, stack: str, first: int, second: int) -> Iterator[Difference]:
    """Yield the changes from revision `first` to `second`. Revision 0 is the empty stack."""
    before = content_at(view, stack, first)
    after = content_at(view, stack, second)
    lookup_view = _with_former_objects(view, stack)
    for key in sorted({*before, *after}, key=lambda key: (KINDS.index(key[0]), key[1])):
        kind, name = key
        old = before.get(key)
        new = after.get(key)
        if old is new:
            continue
        changes = field_changes(kind, _fields(lookup_view, old), _fields(lookup_view, new))
        if old and new and not changes and _is_replaced(old, new):
            changes = (FieldChange(field="content", before="(removed)", after="(created again)"),)
        if changes or not (old and new):
            if new is None:
                action = "remove"
            elif old:
                action = "update"
            else:
                action = "create"
            yield Difference(kind=kind, name=name, action=action, fields=changes)


def _is_replaced(old: StackObject, new: StackObject) -> bool:
    """Whether a secret or config may hold other data, although its revision number is the same."""
    if old.config and new.config:
        return old.config.data != new.config.data
    return old.secret is not None and old.object_id != new.object_id


def _with_former_objects(view: View, stack: str) -> View:
    """Return a copy of the view that also has the stack's former secrets, configs and networks.

    Old specs refer to these objects by id, and the comparison has to show their names.
    """
    fork = Tables.of(view)
    # Oldest last: data that a rollback restored is shown with its first revision number.
    for version in reversed(list(view.stack_objects(stack).values())):
        if version.secret:
            fork.put_secret(version.secret)
        if version.config:
            fork.put_config(version.config)
        configs = version.service.spec.task_template.networks if version.service else ()
        for config, name in zip(configs, version.network_names, strict=True):
            if fork.network(config.target) is None:
                spec = NetworkSpec(name=name, labels={})
                fork.put_network(Network(id=NetworkID(config.target), spec=spec))
    return fork


def _fields(lookup_view: View, version: StackObject | None) -> fields.Fields | None:
    if version is None:
        return None
    if version.service:
        return fields.of_spec(lookup_view, version.service.spec)
    if version.network:
        return fields.of_network(Network(id=NetworkID(version.object_id), spec=version.network))
    payload = version.secret or version.config
    original = lookup_view.secret(version.object_id) or lookup_view.config(version.object_id)
    assert payload is not None
    assert original is not None
    return fields.of_payload(replace(payload, revision=original.revision))
