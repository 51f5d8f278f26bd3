"""Adds stack revisions to the writes of clients, in the same log entry.

A *revision* is a numbered snapshot of a stack's services, networks, secrets and configs.  Writes
with the same deployment id form one revision.  Writes without an id, such as those of the docker
CLI, form one revision while they are less than ten seconds apart, unless one of them has a message
of its own.  An *atomic* deployment is one that the leader rolls back as a whole if it fails.

The leader changes specs too: it rolls back a failed update, and moves services to new secrets and
configs.  The leader's control loop does not record those changes as revisions.  `catch_up` does
that later, before the next revision starts.  Code that only reads the history also calls
`catch_up`, and applies the result to a temporary copy of the store.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.errors import ConflictError
from swarmd.lib.printable import one_line
from swarmd.model.deployment.files import StackFile
from swarmd.model.deployment.stack import Atomic, AtomicState, StackObject, StackRevision
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.payload import payload_ids, with_ids
from swarmd.model.spec import SECOND, ServiceMode, ServiceSpec
from swarmd.ports import Timestamp
from swarmd.stacks.content import (
    AUTOMATIC_ROLLBACK,
    KINDS,
    REMOVE,
    Key,
    by_id,
    forked,
    live,
    members,
    open_deployment,
    revisions,
)
from swarmd.stacks.outcome import outcome
from swarmd.stacks.saves import is_saved, track_data
from swarmd.store.entry import (
    Change,
    Delete,
    Kind,
    PutConfig,
    PutNetwork,
    PutOperation,
    PutSecret,
    PutService,
    PutSpec,
    PutStackObject,
    PutStackRevision,
)
from swarmd.store.rows import ROW_OF_PUT
from swarmd.store.saves import NO_DATA, find_data
from swarmd.store.stacks import content_at
from swarmd.store.view import View

#: Changes without a deployment id that are closer than this belong to one revision.
WINDOW = 10 * SECOND
#: The number of revisions that are kept for each stack.
KEPT = 20
#: The most principals that one revision names.
_MAX_PRINCIPALS = 5
#: The most warnings that one revision keeps.
_MAX_WARNINGS = 20
#: The greatest length of each of those warnings.
_MAX_WARNING_CHARS = 500
#: Stands in place of an object's id in a revision that removes the object from its stack.
_REMOVED = ""


class Author(NamedTuple):
    """The context of a client's write: its sender, and the fields of the revision it may start."""

    principal: str
    deployment: str = ""
    action: str = ""
    files: tuple[StackFile, ...] = ()
    retired_networks: tuple[str, ...] = ()
    message: str = ""
    #: Set for an atomic deployment: SENDING, or WATCHED if this write is the whole deployment.
    atomic: AtomicState | None = None
    #: The nanoseconds after which an atomic deployment has failed, or 0 for no limit.
    timeout: int = 0
    #: Whether the automatic rollback must be skipped if a new image may have migrated data.
    is_guarded: bool = False
    #: Whether the client expects the stack to have a TTL.
    is_expiring: bool = False


class Remarks(NamedTuple):
    """More fields of the revision that a write may start; see `StackRevision`."""

    source: str = ""
    warnings: Sequence[str] = ()


def recorded(
    view: View, changes: Sequence[Change], now: Timestamp, author: Author
) -> Sequence[Change]:
    """Return `changes`, together with the revisions of the stacks that they change."""
    touched = touched_stacks(view, changes)
    if not touched:
        return changes
    view_after = forked(view, changes, now)
    # An undo is a rollback that also restores the stack's data.  It gets a revision even if no
    # object changes, so that the data before and after the undo belong to different revisions.
    is_undo = any(isinstance(change, PutOperation) and change.record.is_undo for change in changes)
    undone_stacks = [stack for stack, _ in touched] if is_undo else []
    ids_by_stack: dict[str, dict[Key, str]] = {stack: {} for stack in undone_stacks}
    for stack, key in dict.fromkeys(touched):
        old_object = live(view, key)
        new_object = live(view_after, key)
        if new_object != old_object and not all(
            member.is_one_off for member in (old_object, new_object) if member
        ):
            object_id = new_object.id if new_object and new_object.stack == stack else _REMOVED
            ids_by_stack.setdefault(stack, {})[key] = object_id
        if author.atomic and _continues_deployment(view, stack, author):
            # Write the revision even if no object has changed.  Its new time shows the leader that
            # the client is still sending the deployment.
            ids_by_stack.setdefault(stack, {})
    for stack, object_ids in ids_by_stack.items():
        is_removal = all(object_id == _REMOVED for object_id in object_ids.values())
        preparations, revision = _choose_revision(view, stack, now, author, is_removal=is_removal)
        # The write may itself update this revision, as a deployment's final report does.
        for change in changes:
            if isinstance(change, PutStackRevision) and change.record.id == revision.id:
                revision = change.record
        # The store snapshots an object when it applies the `PutStackObject`.  Put those changes
        # last, so that they capture the objects as they are after the write.
        changes = [
            *preparations,
            *changes,
            PutStackRevision(record=revision),
            *_put_versions(revision, object_ids),
        ]
    for stack in dict.fromkeys(stack for stack, _ in touched):
        if find_data(view, stack) != NO_DATA or is_saved(view_after, stack):
            changes = [*changes, *track_data(view, changes, now, stack, author.action)]
    return changes


def _continues_deployment(view: View, stack: str, author: Author) -> bool:
    """Whether the newest revision belongs to the author's atomic deployment.

    Raises ConflictError if that deployment has failed.
    """
    history = revisions(view, stack)
    for earlier in history:
        if earlier.deployment == author.deployment and earlier.atomic and earlier.atomic.failed_at:
            raise ConflictError(f"this deployment has {earlier.outcome}. Deploy the stack again")
    return bool(history) and history[-1].deployment == author.deployment


def touched_stacks(view: View, changes: Sequence[Change]) -> list[tuple[str, Key]]:
    """The objects of stacks that the changes write, each with the name of its stack."""
    return [
        (stack, key) for change in changes for stack, key in _list_touched(view, change) if stack
    ]


def _list_touched(view: View, change: Change) -> Iterator[tuple[str, Key]]:
    """Yield the object that a change concerns, with its stack before and after the change."""
    match change:
        case PutSpec(record=stored):
            yield stored.spec.labels.get(NAMESPACE_LABEL, ""), ("service", stored.spec.name)
        case PutService(record=service):
            for version in (service.spec_version, service.previous_spec_version):
                if version and (stored_version := view.stored_spec(service.id, version)):
                    yield (
                        stored_version.spec.labels.get(NAMESPACE_LABEL, ""),
                        ("service", service.name),
                    )
        case PutNetwork() | PutSecret() | PutConfig():
            key = (ROW_OF_PUT[type(change)].kind.value, change.record.spec.name)
            yield change.record.spec.labels.get(NAMESPACE_LABEL, ""), key
            if old := live(view, key):
                yield old.stack, key
        case Delete(kind=kind) if kind in KINDS and (old := by_id(view, kind, change.id)):
            yield old.stack, (kind.value, old.spec.name)


def _choose_revision(
    view: View, stack: str, now: Timestamp, author: Author, *, is_removal: bool
) -> tuple[list[Change], StackRevision]:
    """Return the changes that must precede a write, and the revision that the write belongs to."""
    if is_removal:
        action = REMOVE
    elif author.deployment:
        action = "deploy"
    else:
        action = "change"
    if history := revisions(view, stack):
        last = history[-1]
        is_recent = now - last.changed_at < WINDOW and not (last.message or author.message)
        is_open = bool(last.deployment) or is_recent
        if is_open and last.principals and last.deployment == author.deployment:
            all_principals = tuple(dict.fromkeys((*last.principals, author.principal)))
            principals = all_principals[:_MAX_PRINCIPALS]
            # With --prune, a deployment starts with removals.
            action = action if last.action == REMOVE else last.action
            return [], replace(last, changed_at=now, principals=principals, action=action)
    return _start_revision(view, stack, now, author._replace(action=author.action or action))


def _start_revision(
    view: View, stack: str, now: Timestamp, author: Author
) -> tuple[list[Change], StackRevision]:
    """Return the changes that close the newest revision and drop old ones, and the next revision."""
    changes = catch_up(view, stack)
    if changes:
        view = forked(view, changes, now)
    history = revisions(view, stack)
    atomic = None
    if author.atomic:
        unfinished = open_deployment(view, stack)
        if unfinished and unfinished.atomic:
            # This deployment replaces an unfinished atomic one, so a rollback must undo both.
            rollback_target = unfinished.atomic.to
        elif history:
            rollback_target = history[-1].number
        else:
            rollback_target = 0
        atomic = Atomic(
            state=author.atomic,
            to=rollback_target,
            deadline=author.timeout and now + author.timeout,
            is_guarded=author.is_guarded,
        )
    if history:
        changes += [_close_revision(view, history[-1]), *_prune_revisions(view, history)]
    return changes, StackRevision(
        stack=stack,
        number=history[-1].number + 1 if history else 1,
        created_at=now,
        changed_at=now,
        principals=(author.principal,),
        deployment=author.deployment,
        action=author.action,
        files=author.files,
        retired_networks=author.retired_networks,
        message=author.message,
        atomic=atomic,
    )


def add_remarks(view: View, changes: Sequence[Change], remarks: Remarks) -> Sequence[Change]:
    """Add the remarks to each revision that a client's write creates.

    `changes` must be a result of `recorded`, and so contain those revisions.
    """

    def annotate(change: Change) -> Change:
        if not isinstance(change, PutStackRevision) or not (revision := change.record).principals:
            return change
        if any(existing.number == revision.number for existing in revisions(view, revision.stack)):
            return change
        warnings = limit_warnings(remarks.warnings)
        return replace(change, record=replace(revision, source=remarks.source, warnings=warnings))

    return list(map(annotate, changes))


def limit_warnings(warnings: Iterable[str]) -> tuple[str, ...]:
    """Return a client's warnings without duplicates, and cut to the size that a revision keeps."""
    texts = list(
        dict.fromkeys(one_line(" ".join(text.split()))[:_MAX_WARNING_CHARS] for text in warnings)
    )
    if (omitted_count := len(texts) - _MAX_WARNINGS) > 0:
        return (*texts[:_MAX_WARNINGS], f"and {omitted_count} more")
    return tuple(texts)


def _close_revision(view: View, revision: StackRevision) -> Change:
    return PutStackRevision(record=replace(revision, outcome=outcome(view, revision)))


def _put_versions(revision: StackRevision, ids: Mapping[Key, str]) -> list[Change]:
    return [_put_version(revision.stack, revision.number, key, ids[key]) for key in ids]


def _put_version(stack: str, number: int, key: Key, object_id: str) -> Change:
    kind, name = key
    version = StackObject(stack=stack, number=number, kind=kind, name=name, object_id=object_id)
    return PutStackObject(record=version)


def catch_up(view: View, stack: str) -> list[Change]:
    """Return the changes that bring the newest revision up to date with the stack."""
    history = revisions(view, stack)
    if not history:
        return _adopt_existing_stack(view, stack)
    last = history[-1]
    changed_at = history[-1].changed_at
    changes: list[Change] = []
    rolled_back_ids: dict[Key, str] = {}
    for key, member in content_at(view, stack, last.number).items():
        service = view.service(member.object_id)
        if service is None or (former := member.service) is None:
            continue
        if view.stored_spec(service.id, service.spec_version) == former:
            continue
        spec = view.spec(service)
        if spec == former.spec:  # a node has reported the image's digest, for example
            changes.append(_put_version(stack, member.number, key, service.id))
        elif service.spec_version > former.version and _is_same_when_stripped(spec, former.spec):
            changes.append(_put_version(stack, last.number, key, service.id))
        else:
            rolled_back_ids[key] = service.id
            changed_at = max(changed_at, service.meta.updated_at)
    if not rolled_back_ids:
        return changes
    revision = _make_leader_revision(stack, last.number + 1, changed_at, AUTOMATIC_ROLLBACK)
    return [
        *changes,
        _close_revision(view, last),
        PutStackRevision(record=revision),
        *_put_versions(revision, rolled_back_ids),
    ]


def _is_same_when_stripped(first: ServiceSpec, second: ServiceSpec) -> bool:
    return _strip_replicas_and_ids(first) == _strip_replicas_and_ids(second)


def _strip_replicas_and_ids(spec: ServiceSpec) -> ServiceSpec:
    """The spec without its replica count and the ids of its secrets and configs."""
    return with_ids(replace(spec, mode=ServiceMode()), dict.fromkeys(payload_ids(spec), ""))


def _adopt_existing_stack(view: View, stack: str) -> list[Change]:
    """Return the first revision of a stack that was deployed before the cluster kept revisions."""
    ids = {key: member.id for key, member in members(view, stack).items()}
    if not ids:
        return []
    times = [
        service.meta.updated_at
        for object_id in ids.values()
        if (service := view.service(object_id))
    ]
    revision = _make_leader_revision(stack, 1, max(times, default=view.time), "existing stack")
    return [PutStackRevision(record=revision), *_put_versions(revision, ids)]


def _make_leader_revision(stack: str, number: int, at: Timestamp, action: str) -> StackRevision:
    return StackRevision(stack=stack, number=number, created_at=at, changed_at=at, action=action)


def _prune_revisions(view: View, history: Sequence[StackRevision]) -> list[Change]:
    """Return the deletions that make room for one more revision.

    The oldest revisions are deleted, and so are the object versions that no other revision needs.
    """
    if len(history) < KEPT:
        return []
    dropped_count = len(history) - KEPT + 1
    oldest_kept = history[dropped_count]
    versions = view.stack_objects(oldest_kept.stack).values()
    inherited = content_at(view, oldest_kept.stack, oldest_kept.number)
    obsolete = [
        stored
        for stored in versions
        if stored.number < oldest_kept.number
        and inherited.get((stored.kind, stored.name)) is not stored
    ]
    superseded = [
        version
        for version in obsolete
        if version.config and (version.kind, version.name) in inherited
    ]
    if superseded:
        # After `service rollback`, a service uses an older config than its stack has.
        used_payload_ids = {
            payload_id
            for version in versions
            if version.service
            for payload_id in payload_ids(version.service.spec)
        }
        still_used = {
            version.object_id: version
            for version in superseded
            if version.object_id in used_payload_ids
        }
        obsolete = [
            version for version in obsolete if still_used.get(version.object_id) is not version
        ]
    return [
        *(Delete(kind=Kind.STACK, id=revision.id) for revision in history[:dropped_count]),
        *(Delete(kind=Kind.STACK_OBJECT, id=version.id) for version in obsolete),
    ]


def purged(view: View, stack: str) -> list[Change]:
    """Return the changes that delete all revisions of a stack."""
    return [
        *(Delete(kind=Kind.STACK_OBJECT, id=identity) for identity in view.stack_objects(stack)),
        *(Delete(kind=Kind.STACK, id=revision.id) for revision in revisions(view, stack)),
    ]
