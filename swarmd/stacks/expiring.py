"""Updates the records of expiring stacks when a client writes.

A stack with a time to live (TTL) has an `Expiry` record.  When the time is over, the leader deletes
the stack and its volumes.  The record also lists the stack's *shared* volumes, which other services
may use, so that they are not deleted.
"""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from swarmd.errors import ConflictError
from swarmd.lib.advice import NextStep
from swarmd.model.containers.container_options import options_of
from swarmd.model.deployment.stack import Expiry
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.reason import Cause, Reason
from swarmd.model.settings import is_one_off
from swarmd.model.spec import ContainerSpec, ServiceSpec
from swarmd.stacks.content import forked, live
from swarmd.stacks.recording import Author, touched_stacks
from swarmd.store.entry import Change, Delete, Kind, PutExpiry, PutSpec
from swarmd.store.view import View

#: With more shared volumes than this, a stack keeps all of its volumes.
_MAX_SHARED = 100


def is_suspended(view: View, expiry: Expiry) -> bool:
    """Whether the swarm was restored from a backup since the expiry was set.

    The restore may have lost a renewal, or the fact that the stack was made permanent.
    """
    return view.cluster is None or view.cluster.begun_at != expiry.epoch


def make_reason(stack: str, event: str) -> Reason:
    """Return the reason that puts an event of the stack's expiry into the history."""
    return Reason(Cause.EXPIRY, f"stack {stack} {event}")


def end_expiry(stack: str, event: str) -> Change:
    """Return the change that deletes the stack's expiry, so that the stack is no longer deleted."""
    return Delete(kind=Kind.EXPIRY, id=stack, reason=make_reason(stack, event))


def check_not_expired(expiry: Expiry) -> None:
    """Raise ConflictError while the leader deletes the stack."""
    if expiry.has_expired:
        cause = f"stack {expiry.id} has expired, and its removal needs all nodes"
        keep = ("swarmd", "stack", "ttl", expiry.id, "none")
        raise ConflictError(cause).with_steps(
            NextStep("wait until it is removed, and try again"),
            NextStep("keep what is left", keep, "the stack no longer expires"),
        )


def track_expiries(view: View, changes: Sequence[Change], author: Author) -> Sequence[Change]:
    """Return the changes together with the updates of expiries that they cause.

    Raises ConflictError.
    """
    if not (view.expiries() or author.is_expiring):
        return changes
    growing_stacks = set(_list_growing_stacks(view, changes))
    if author.is_expiring and (stacks_without_ttl := growing_stacks - view.expiries().keys()):
        raise ConflictError(
            f"the TTL of stack {min(stacks_without_ttl)} has ended meanwhile: deploy it again"
        )
    specs = [change.record.spec for change in changes if isinstance(change, PutSpec)]
    tracked = list(changes)
    for stack, expiry in view.expiries().items():
        if stack in growing_stacks:
            check_not_expired(expiry)
        if stack in growing_stacks and not (author.is_expiring or view.services_in(stack)):
            tracked.append(end_expiry(stack, "was created again without a TTL, and is permanent"))
        elif (updated_expiry := note_mounts(expiry, specs)) != expiry:
            tracked.append(PutExpiry(record=updated_expiry))
    return tracked


def _list_growing_stacks(view: View, changes: Sequence[Change]) -> Iterator[str]:
    """Yield the stack of each object that the changes create.

    Raises ConflictError if an existing object would join an expiring stack through its label.
    """
    for stack, key in touched_stacks(view, changes):
        if (old := live(view, key)) is None:
            yield stack
        elif old.stack != stack and stack in view.expiries():
            new = live(forked(view, changes, view.time), key)
            if new and new.stack == stack:
                raise ConflictError(
                    f"the existing {' '.join(key)} cannot join stack {stack}, which expires: "
                    "create one with another name"
                )


def note_mounts(expiry: Expiry, specs: Iterable[ServiceSpec]) -> Expiry:
    """Return the expiry, updated with what the mounts in these specs reveal about its data.

    The specs may belong to any stack.
    """
    prefix = f"{expiry.id}_"
    shared = set(expiry.shared)
    has_outside_data = expiry.has_outside_data
    for spec in specs:
        is_member = spec.labels.get(NAMESPACE_LABEL) == expiry.id
        if not is_member and any(name.startswith(prefix) for name in options_of(spec).shared):
            shared.add(f"{prefix}*")  # through `volumes_from`, it may use any of the volumes
        for source, creator, is_writable in _list_mounts(spec):
            if not source.startswith(prefix):
                has_outside_data |= is_member and is_writable
            elif not is_member or not (creator == expiry.id or is_one_off(spec.labels)):
                shared.add(source)
    names = sorted(shared) if len(shared) <= _MAX_SHARED else [f"{prefix}*"]
    return replace(expiry, shared=tuple(names), has_outside_data=has_outside_data)


def _list_mounts(spec: ServiceSpec) -> Iterator[tuple[str, str, bool]]:
    """Yield each mount's source, the stack that declares it, and whether it is writable.

    A source is cut off at its first template, and then ends in `*`.  For example,
    `shop_data-{{.Task.Slot}}` becomes `shop_data-*`.
    """
    for mount in (spec.task_template.container_spec or ContainerSpec()).mounts:
        if mount.source:
            name = mount.source.replace("{{.Service.Name}}", spec.name)
            fixed, template, _ = name.partition("{{")
            labels = mount.volume_options.labels if mount.volume_options else {}
            source = f"{fixed.rstrip()}*" if template else fixed
            yield source, labels.get(NAMESPACE_LABEL, ""), not mount.read_only
