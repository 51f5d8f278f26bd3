"""`/swarmd/stacks`: shows the revisions and the progress of stacks, and rolls a stack back.

A revision records a stack's objects after a deployment. An atomic deployment is one that the leader
rolls back if it fails. An upload is a secret or config that `swarmd up` has made from a project's
file.
"""

import asyncio
import contextlib
import re
from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.extensions._values import hide_unasked
from swarmd.api.extensions.plan import forecast_of, seen_differences
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.api.writes.atomic import failed
from swarmd.api.writes.payload import remove as remove_payload
from swarmd.api.writes.rollback import RollbackDecision
from swarmd.api.writes.undo import UndoDecision, find_save, show_undo
from swarmd.errors import BadRequestError, ConflictError, InvalidArgumentError, NotFoundError
from swarmd.lib.advice import NextStep
from swarmd.model.deployment.files import StackFile
from swarmd.model.deployment.stack import AtomicState, StackRevision
from swarmd.model.ids import Version
from swarmd.model.user import Rights
from swarmd.ports import Seconds, Timestamp
from swarmd.stacks.compare import compared
from swarmd.stacks.content import (
    AUTOMATIC_ROLLBACK,
    ROLLBACK,
    changed_in,
    everything,
    find_revision,
    forked,
    members,
    open_deployment,
    revisions,
)
from swarmd.stacks.outcome import (
    find_bystanders,
    find_working_revision,
    list_superseded,
    shown_outcome,
)
from swarmd.stacks.progress import judged
from swarmd.stacks.recording import Author, catch_up, limit_warnings, purged, recorded
from swarmd.stacks.surplus import list_stopping_services
from swarmd.stacks.uploads import find_unneeded, is_upload
from swarmd.store.entry import Change, Kind, PutStackRevision
from swarmd.store.saves import list_restorable
from swarmd.store.stacks import content_at
from swarmd.store.view import View
from swarmd.wire.codec import to_docker
from swarmd.wire.templates import without_values
from swarmd.wire.times import rfc3339

#: The files of a revision share a log entry with a config of up to 1,000 KiB.
_MAX_FILES_BYTES = 256 * 1024
_MAX_ERROR_CHARS = 300
_MAX_NUMBER_DIGITS = 18
#: The longest wait for a change.  It is short, because a service can time out without any write,
#: and because clients have deadlines.
_LONG_POLL_S: Seconds = 0.5
#: Judging costs the leader time for each task, so a poll waits this long per task to batch changes.
_BATCH_PER_TASK_S: Seconds = 0.001
_MAX_BATCH_S: Seconds = 0.1


class _Report(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """What a client reports at the end of a deployment."""

    files: tuple[StackFile, ...] = ()
    error: str = ""
    warnings: tuple[str, ...] = ()


async def list_(call: Call) -> Response:
    """Respond with the stacks, including removed ones whose revisions are kept."""
    view = call.view
    present = {member.stack for _, member in everything(view)} - {""}
    names = sorted(filter(call.rights.sees, {*present, *view.stacks()}))
    newest = {name: kept[-1].created_at for name in names if (kept := revisions(view, name))}
    return respond.json(
        [
            {
                "Name": name,
                "IsRemoved": name not in present,
                "RevisedAt": rfc3339(newest[name]) if name in newest else None,
            }
            for name in names
        ]
    )


async def history(call: Call) -> Response:
    """Respond with the kept revisions of a stack, oldest first."""
    stack = call.request.params["id"]
    view = _fork_with_current_revision(call.view, stack)
    summaries = [_summarize(view, revision, call.rights) for revision in revisions(view, stack)]
    if not call.rights.sees_specs:  # the cause of a failure may quote a spec
        summaries = [
            {**entry, "Outcome": "failed"} if str(entry["Outcome"]).startswith("failed") else entry
            for entry in summaries
        ]
    return respond.json(summaries)


async def inspect(call: Call) -> Response:
    """Respond with one revision, its files and its objects."""
    stack = call.request.params["id"]
    view = _fork_with_current_revision(call.view, stack)
    revision = _find_numbered(view, stack, call.request.params["number"])
    objects = []
    for member in content_at(view, stack, revision.number).values():
        stored = member.service if call.request.flag("specs") else None
        spec = {"Spec": to_docker(stored.spec)} if stored else {}
        objects.append({"Kind": member.kind, "Name": member.name, **spec})
    files = revision.files
    if not call.request.flag("inputs"):
        files = tuple(replace(file, inputs=None) for file in files)
    return respond.json(
        {**_summarize(view, revision, call.rights), "Files": files, "Objects": objects}
    )


async def diff(call: Call) -> Response:
    """Respond with the differences between two revisions, by default the last two."""
    stack = call.request.params["id"]
    query = call.request.query
    view = _fork_with_current_revision(call.view, stack)
    second = _find_numbered(view, stack, query.get("to", "")).number
    from_text = query.get("from") or str(second - 1)
    first = 0 if from_text == "0" else _find_numbered(view, stack, from_text).number
    differences = hide_unasked(call.request, compared(view, stack, first, second))
    return respond.json({"From": first, "To": second, "Differences": differences})


async def plan_rollback(call: Call) -> Response:
    """Respond with what a rollback would do, or with its refusal.  Nothing is written."""
    now = await call.time()
    view = call.view
    target, decision = _prepare_rollback(call, view, now)
    changes = call.permitted(view, decision.decide(), now)
    data = {}
    warnings = decision.warnings
    if isinstance(decision, UndoDecision):
        warnings = [*decision.hints, *warnings]
        changes = decision.lasting
        data = {"Data": decision.restored}
    differences, is_exact = await forecast_of(call, view, now, changes)
    return respond.json(
        {
            "To": target.number,
            "Differences": seen_differences(view, call.request, differences),
            "IsExact": is_exact,
            "Images": sorted(set(decision.images)),
            "Warnings": warnings,
            **data,
        }
    )


async def rollback(call: Call) -> Response:
    """Return a stack to a revision, in one write."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        target, decision = _prepare_rollback(call, view, now)
        changes = decision.decide()
        call.author = call.author._replace(
            deployment=call.request_id,
            action=f"{ROLLBACK} to {target.number}",
            files=target.files,
            retired_networks=tuple(decision.retired_networks),
        )
        call.remarks = call.remarks._replace(warnings=decision.warnings)
        return changes

    await call.write(decide)
    return written(call)


def _prepare_rollback(
    call: Call, view: View, now: Timestamp
) -> tuple[StackRevision, RollbackDecision]:
    stack = call.request.params["id"]
    target_text = call.request.query.get("to", "")
    view = _fork_with_current_revision(view, stack)
    decision_class = RollbackDecision
    if call.request.flag("with-data"):
        decision_class = UndoDecision
        target_text = target_text or str(find_save(view, stack).revision)
    target = (
        _find_numbered(view, stack, target_text) if target_text else _find_previous(view, stack)
    )
    keeps_secrets = call.request.flag("keep-secrets")
    return target, decision_class(view, now, target, call.request_id, keeps_secrets=keeps_secrets)


def _find_previous(view: View, stack: str) -> StackRevision:
    """Return the revision before a client's last change, which is a rollback's default.

    The result is never a deployment that has just failed. Revisions at which the stack was removed
    are skipped, because a rollback must not remove the stack again.
    """
    candidates = revisions(view, stack)
    while candidates and (
        not candidates[-1].principals or candidates[-1].action.startswith(AUTOMATIC_ROLLBACK)
    ):
        candidates.pop()
    if len(candidates) < 2:
        raise ConflictError(f"stack {stack} has no earlier revision")
    for revision in reversed(candidates[:-1]):
        if not _is_empty(view, revision):
            return revision
    raise ConflictError(f"stack {stack} has no earlier revision with services").with_steps(
        _advise_history(stack)
    )


def _advise_history(stack: str) -> NextStep:
    return NextStep("list its revisions", ("swarmd", "stack", "history", stack))


def _is_empty(view: View, revision: StackRevision) -> bool:
    """Return whether the revision has no service, although another one has."""
    content = content_at(view, revision.stack, revision.number).values()
    versions = view.stack_objects(revision.stack).values()
    return not any(member.service for member in content) and any(
        version.service for version in versions
    )


def summarize_deployment(call: Call, deployment: str) -> object:
    """Summarize the revision that a deployment has made of the call's stack, or return None."""
    view = call.view
    revision = _find_made_by(view, call.request.params["id"], deployment)
    return _summarize(view, revision, call.rights) if revision else None


def written(call: Call, warnings: Sequence[str] = ()) -> Response:
    """Respond with the revision that this request made; `Revision` is null if nothing changed."""
    summary = summarize_deployment(call, call.request_id)
    return respond.json({"Revision": summary, **({"Warnings": warnings} if warnings else {})})


async def report(call: Call) -> Response:
    """Add the files, and the error if there was one, to the revision that a deployment made."""
    body = read_json(call.request, msgspec.json.Decoder(_Report).decode, _Report())
    check_files(body.files)
    if not call.author.deployment:
        raise BadRequestError("name the deployment in the header X-Swarmd-Deployment")

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        revision = _find_made_by(view, call.request.params["id"], call.author.deployment)
        if revision is None:
            return ()
        files = body.files
        warnings = limit_warnings(body.warnings)
        atomic = revision.atomic
        revision = replace(revision, files=files, warnings=warnings)
        is_sending = atomic is not None and atomic.state is AtomicState.SENDING
        if body.error and (atomic is None or is_sending):
            cause = " ".join(without_values(body.error).split())[:_MAX_ERROR_CHARS]
            return [failed(revision, cause, now)]
        if atomic and is_sending:
            revision = replace(revision, atomic=replace(atomic, state=AtomicState.WATCHED))
        completes_up = atomic is not None and atomic.is_guarded and is_sending
        return [
            PutStackRevision(record=revision),
            *(_remove_uploads(view, revision) if completes_up else ()),
        ]

    await call.write(decide)
    reported = _find_made_by(call.view, call.request.params["id"], call.author.deployment)
    return respond.json(
        {"Revision": _summarize(call.view, reported, call.rights) if reported else None}
    )


def list_upload_removals(
    view: View, changes: Sequence[Change], now: Timestamp, stack: str, author: Author
) -> list[Change]:
    """Return the removal of unneeded uploads, if the write is a whole `swarmd up`."""
    if not (author.is_guarded and any(is_upload(stack, key) for key in members(view, stack))):
        return []
    after = forked(view, recorded(view, changes, now, author), now)
    revision = _find_made_by(after, stack, author.deployment)
    return _remove_uploads(after, revision) if revision else []


def _remove_uploads(view: View, revision: StackRevision) -> list[Change]:
    """Return the removal of the uploads that a complete revision does not need.

    Nothing is removed once another revision has begun.
    """
    if revision.number != revisions(view, revision.stack)[-1].number:
        return []
    changes: list[Change] = []
    for kind, name in find_unneeded(view, revision):
        with contextlib.suppress(InvalidArgumentError):  # a setting names the secret
            changes += remove_payload(Kind(kind), name)(view, view.time)
    return changes


async def progress(call: Call) -> Response:
    """Respond with the progress of each service of a stack, and of a revision.

    The query's `revision` defaults to the open atomic deployment.
    """
    if after := call.request.query.get("after"):
        await _await_change(call, after)
    now = await call.time()
    view = call.view
    stack = call.request.params["id"]
    number = call.request.query.get("revision", "")
    is_named = number and stack in view.stacks()
    revision = _find_numbered(view, stack, number) if is_named else open_deployment(view, stack)
    timeout = call.request.query.get("timeout", "0")
    if not re.fullmatch("[0-9]{1,19}", timeout):
        raise BadRequestError("invalid timeout: write a number of nanoseconds")
    since = call.request.query.get("since", "")
    if not re.fullmatch("[0-9]{0,19}", since):
        raise BadRequestError("invalid since: write the number of a revision")
    newest = max((stored.number for stored in revisions(view, stack)), default=0)
    if since:
        base = int(since)
    elif revision:
        base = revision.number
    else:
        base = newest
    atomic = revision.atomic if revision else None  # the leader times an atomic one out itself
    before = atomic.to if atomic else base - 1
    # These are the services whose tasks the deployment has not changed.
    excused = find_bystanders(view, stack, before) if revision else ()
    services = judged(view, view.services_in(stack), now, 0 if atomic else int(timeout), excused)
    failures = [service.name for service in services if service.has_failed]
    working_revision = (
        find_working_revision(view, stack, before, failures) if revision and failures else 0
    )
    return respond.json(
        {
            "Index": view.index,
            "Services": services,
            "Since": base,
            "Superseded": list_superseded(view, stack, base),
            "Stopping": list_stopping_services(view, stack),
            "Revision": revision and _summarize(view, revision, call.rights),
            **({"WayBack": working_revision} if working_revision else {}),
            **show_undo(view, stack),
        }
    )


async def _await_change(call: Call, after: str) -> None:
    if not re.fullmatch("[0-9]{1,19}", after):
        raise BadRequestError("invalid after: write the Index of an earlier response")
    view = call.view
    services = view.services_in(call.request.params["id"])
    task_count = sum(len(view.tasks_of(service.id)) for service in services)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_LONG_POLL_S):
            await asyncio.sleep(min(task_count * _BATCH_PER_TASK_S, _MAX_BATCH_S))
            await call.cluster.wait_applied(Version(int(after) + 1))


async def purge(call: Call) -> Response:
    """Delete all revisions of a stack, and none of its objects."""
    await call.write(lambda view, _now: purged(view, call.request.params["id"]))
    return respond.empty(204)


def check_files(files: Sequence[StackFile]) -> None:
    """Raise BadRequestError if the files are too large for a revision."""
    if len(msgspec.msgpack.encode(files)) > _MAX_FILES_BYTES:
        raise BadRequestError(f"the stack's files are larger than {_MAX_FILES_BYTES >> 10} KiB")


def _fork_with_current_revision(view: View, stack: str) -> View:
    """Return a fork whose newest revision is the stack as it is now.

    Raises SwarmError if the stack has no revision.
    """
    fork = forked(view, catch_up(view, stack) if stack else (), view.time)
    if stack not in fork.stacks():
        raise NotFoundError(Kind.STACK, stack)
    return fork


def _find_numbered(view: View, stack: str, text: str) -> StackRevision:
    """Return the revision with this number, or the newest for an empty text."""
    if not text:
        return revisions(view, stack)[-1]
    if not text.isdecimal() or len(text) > _MAX_NUMBER_DIGITS:
        raise BadRequestError(f'invalid revision "{text}": give its number').with_steps(
            _advise_history(stack)
        )
    return find_revision(view, stack, int(text))


def _find_made_by(view: View, stack: str, deployment: str) -> StackRevision | None:
    return next(
        (
            revision
            for revision in reversed(revisions(view, stack))
            if revision.deployment == deployment
        ),
        None,
    )


def _summarize(view: View, revision: StackRevision, rights: Rights) -> Mapping[str, object]:
    changed = changed_in(view, revision)
    saved = list_restorable(view, revision.stack)
    return {
        "Number": revision.number,
        "CreatedAt": rfc3339(revision.created_at),
        "Principals": revision.principals,
        "Action": revision.action,
        "FileNames": [file.name for file in revision.files],
        "Changed": [
            {"Kind": version.kind, "Name": version.name, "ID": version.object_id}
            for version in changed
        ],
        "Outcome": shown_outcome(view, revision),
        "Message": revision.message,
        "Images": sorted({version.service.spec.image for version in changed if version.service}),
        "Atomic": _show_atomic(view, revision),
        **({"Source": revision.source} if revision.source else {}),
        # A warning may quote a file.
        **({"Warnings": revision.warnings} if revision.warnings and rights.may_deploy else {}),
        **({"HasData": True} if revision.number in saved else {}),
        **({"IsEmpty": True} if _is_empty(view, revision) else {}),
    }


def _show_atomic(view: View, revision: StackRevision) -> Mapping[str, object] | None:
    if (atomic := revision.atomic) is None:
        return None
    watched = open_deployment(view, revision.stack)
    is_replaced = revision.is_undecided and (watched is None or watched.number != revision.number)
    state = "superseded" if is_replaced else atomic.state
    guarded = {"IsGuarded": True, "Undone": atomic.undone} if atomic.is_guarded else {}
    return {"State": state, "To": atomic.to, **guarded}


HANDLERS: Mapping[str, CallHandler] = {
    "stack_list": list_,
    "stack_history": history,
    "stack_revision": inspect,
    "stack_diff": diff,
    "stack_rollback_plan": plan_rollback,
    "stack_rollback": rollback,
    "stack_report": report,
    "stack_progress": progress,
    "stack_purge": purge,
}
