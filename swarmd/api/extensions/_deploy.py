"""`POST /swarmd/stacks/{id}/deploy`: commits all requests of a client's plan in one write.

The plan's premises describe the parts of the state on which the client has based the plan. If one
of them has changed since, the write is refused and the client has to plan again.
"""

from collections.abc import Mapping, Sequence

import msgspec

from swarmd.api.cluster import Call
from swarmd.api.extensions._one_write import combine_requests
from swarmd.api.extensions.plan import Asked, Planning
from swarmd.api.extensions.stacks import check_files, list_upload_removals, written
from swarmd.api.message import Request, Response
from swarmd.api.read import read_json
from swarmd.errors import BadRequestError, ConflictError, ErrorCode
from swarmd.model.deployment.files import StackFile
from swarmd.model.deployment.stack import AtomicState
from swarmd.ports import Timestamp
from swarmd.stacks.files import refresh_files
from swarmd.stacks.premises import describe_changes, list_premises
from swarmd.stacks.recording import recorded
from swarmd.store.entry import Change, PutStackRevision
from swarmd.store.store import EntryTooLargeError
from swarmd.store.view import View

#: The requests of a project's plan that change none of the stack's specs.
_ROUTES_OUTSIDE_STACK = frozenset({"node_update", "service_start"})
#: Deciding the requests blocks the event loop, and must take far less than an election timeout.
_MAX_REQUESTS = 600


class _Body(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    requests: tuple[Asked, ...] = ()
    #: A random text from which the ids of new objects are derived.
    seed: str = ""
    files: tuple[StackFile, ...] = ()
    warnings: tuple[str, ...] = ()
    #: The premises that `GET /project` has returned, or None for a plan that depends on nothing.
    premises: Mapping[str, str] | None = None


def read_deployment(request: Request) -> _Body:
    """Parse a deployment's body.  Raises BadRequestError if it cannot be one write."""
    body = read_json(request, msgspec.json.Decoder(_Body).decode, _Body())
    if not body.seed:
        raise BadRequestError("a deployment needs a Seed: send a random text")
    if len(body.requests) > _MAX_REQUESTS:
        error_text = f"one write takes at most {_MAX_REQUESTS} requests: send them one by one"
        raise BadRequestError(error_text).with_code(ErrorCode.TOO_LARGE)
    return body


async def deploy(planning: Planning, call: Call) -> Response:
    """Respond with the revision that the requests have made."""
    stack = call.request.params["id"]
    body = read_deployment(call.request)
    files = body.files
    warnings = []
    try:
        check_files(files)
    except BadRequestError as error:
        files = ()
        warnings = [f"The files were not saved with the revision: {error}"]
    if (index := call.view.answered(call.request_id)) is not None:  # a retry
        call.index = index
        return written(call, warnings)
    write = await combine_requests(planning, call, body.requests, body.seed, _ROUTES_OUTSIDE_STACK)
    call.author = call.author._replace(
        deployment=call.request_id,
        files=files,
        atomic=call.author.atomic and AtomicState.WATCHED,
    )
    call.remarks = call.remarks._replace(warnings=[*warnings, *body.warnings])

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        if body.premises is not None:
            _check_premises(view, stack, body.premises)
        changes = write(view, now)
        # If the write makes no new revision, store the files with the current revision.
        if refreshed := refresh_files(view, stack, files):
            recorded_changes = recorded(view, changes, now, call.author)
            if not any(isinstance(change, PutStackRevision) for change in recorded_changes):
                return [*changes, *refreshed]
        return [*changes, *list_upload_removals(view, changes, now, stack, call.author)]

    try:
        await call.write(decide)
    except EntryTooLargeError as error:
        raise BadRequestError(str(error)).with_code(ErrorCode.TOO_LARGE) from error
    return written(call, warnings)


def _check_premises(view: View, stack: str, planned: Mapping[str, str]) -> None:
    if reasons := ", ".join(describe_changes(planned, list_premises(view, stack))):
        raise ConflictError(f"{stack} has changed since it was planned: {reasons}").with_code(
            ErrorCode.PLAN_OUTDATED
        )
