"""Lists the objects that belong to a stack, now and at one of its revisions.

A *revision* is a numbered snapshot of a stack's services, networks, secrets and configs.  A
*one-off* service runs a single command for `swarmd run`, and is part of no revision.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from swarmd.errors import NotFoundError
from swarmd.model.deployment.stack import StackObject, StackRevision
from swarmd.model.ids import PROPOSED
from swarmd.model.names import APP_RECORD_LABEL, NAMESPACE_LABEL
from swarmd.model.network import NetworkSpec
from swarmd.model.payload import PayloadSpec
from swarmd.model.settings import is_one_off
from swarmd.model.spec import ServiceSpec
from swarmd.ports import Timestamp
from swarmd.store.apply import change_one
from swarmd.store.entry import Change, Kind
from swarmd.store.rows import ROW_OF
from swarmd.store.stacks import content_at
from swarmd.store.tables import Tables
from swarmd.store.view import View

#: The kinds of objects that can belong to a stack.
KINDS = (Kind.NETWORK, Kind.SECRET, Kind.CONFIG, Kind.SERVICE)

#: The action of a revision that only removes objects.
REMOVE = "remove"
#: The action of a revision in which the leader rolls a deployment back.
AUTOMATIC_ROLLBACK = "automatic rollback"
#: The prefix of the action of a manual rollback.
ROLLBACK = "rollback"

#: The kind and name of an object.
type Key = tuple[str, str]
type Content = Mapping[Key, StackObject]


class Live(NamedTuple):
    """The current state of a service, network, secret or config."""

    id: str
    spec: ServiceSpec | NetworkSpec | PayloadSpec

    @property
    def stack(self) -> str:
        """The name of the object's stack, or an empty string if it belongs to none."""
        return self.spec.labels.get(NAMESPACE_LABEL, "")

    @property
    def is_one_off(self) -> bool:
        """Whether it is a command of `swarmd run`, which no revision has and no rollback touches."""
        return isinstance(self.spec, ServiceSpec) and is_one_off(self.spec.labels)


def by_id(view: View, kind: Kind, identity: str) -> Live | None:
    """The object with this id, or None."""
    record = ROW_OF[kind].find(view, identity)
    if record is None:
        return None
    return Live(identity, view.spec(record) if kind is Kind.SERVICE else record.spec)


def live(view: View, key: Key) -> Live | None:
    """Return the current state of the object with this kind and name, or None."""
    kind, name = key
    return by_id(view, Kind(kind), view.id_by_name(kind, name) or "")


def members(view: View, stack: str) -> dict[Key, Live]:
    """The objects that carry the stack's label now, without one-off services."""
    objects = _objects(view, view.services_in(stack))
    return {
        key: member for key, member in objects if member.stack == stack and not member.is_one_off
    }


def everything(view: View) -> Iterator[tuple[Key, Live]]:
    """All services and networks, and the newest revisions of all secrets and configs."""
    return _objects(view, view.services().values())


def _objects(view: View, services: Iterable[Any]) -> Iterator[tuple[Key, Live]]:
    for kind in KINDS:
        records = services if kind is Kind.SERVICE else ROW_OF[kind].each(view)
        for record in records:
            spec = view.spec(record) if kind is Kind.SERVICE else record.spec
            if view.id_by_name(kind, spec.name) == record.id:
                yield (kind.value, spec.name), Live(record.id, spec)


def revisions(view: View, stack: str) -> list[StackRevision]:
    """The kept revisions of a stack, oldest first."""
    return list(view.stacks().get(stack, {}).values())


def open_deployment(view: View, stack: str) -> StackRevision | None:
    """Return the atomic deployment that the leader may still have to roll back, or None.

    Only the stack's last deployment can be open.  It is closed once it has succeeded or failed, or
    if a later revision has removed a service.
    """
    last = next(
        (revision for revision in reversed(revisions(view, stack)) if revision.deployment), None
    )
    if last is None or not last.is_undecided:
        return None
    later = (
        version for version in view.stack_objects(stack).values() if version.number > last.number
    )
    is_service_removed = any(
        version.kind == Kind.SERVICE and not version.object_id for version in later
    )
    return None if is_service_removed else last


def find_revision(view: View, stack: str, number: int) -> StackRevision:
    """Return the revision with this number.

    Raises NotFoundError, whose message says which revisions exist.
    """
    history = revisions(view, stack)
    for revision in history:
        if revision.number == number:
            return revision
    available = f"which has revisions {history[0].number} to {history[-1].number}"
    raise NotFoundError("revision", f"{number} of stack {stack} ({available})")


def is_empty_at(view: View, stack: str, number: int) -> bool:
    """Return whether the stack was removed, or not yet deployed, at the revision `number`.

    Generated secrets and the record of an app's parameters do not count, because they stay when a
    stack is removed.
    """
    content = content_at(view, stack, number).values()
    return all(
        (member.secret and member.secret.spec.generator)
        or (member.config and APP_RECORD_LABEL in member.config.spec.labels)
        for member in content
    )


def changed_in(view: View, revision: StackRevision) -> list[StackObject]:
    """The objects that a revision created, changed or removed."""
    versions = view.stack_objects(revision.stack).values()
    return [version for version in versions if version.number == revision.number]


def written_since(view: View, stack: str, number: int) -> set[str]:
    """The ids of the objects that later revisions created or changed."""
    return {
        version.object_id
        for version in view.stack_objects(stack).values()
        if version.number > number
    }


def forked(view: View, changes: Iterable[Change], now: Timestamp) -> Tables:
    """Return a temporary copy of the store, made from `view`, with the changes applied."""
    fork = Tables.of(view)
    for change in changes:
        change_one(fork, PROPOSED, now, change)
    return fork
