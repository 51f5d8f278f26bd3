"""`POST /swarmd/services/{id}/run`: one run of a job with other arguments."""

from collections.abc import Mapping, Sequence

import msgspec

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler, Decide
from swarmd.api.message import Response
from swarmd.api.read import read_json, read_object_version
from swarmd.dispatcher.control.jobs import started_run
from swarmd.errors import PreconditionError
from swarmd.ports import Timestamp
from swarmd.store.entry import Change
from swarmd.store.find import find_service
from swarmd.store.sequencer import check_version
from swarmd.store.view import View


class _Body(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    args: tuple[str, ...] = ()


async def run(call: Call) -> Response:
    """Start a run now.  The job's spec keeps its arguments."""
    body = read_json(call.request, msgspec.json.Decoder(_Body).decode, _Body())
    has_version = "version" in call.request.query
    version = read_object_version(call.request, "service") if has_version else None
    await call.write(decide_run(call.request.params["id"], body.args, version))
    return respond.empty()


def decide_run(reference: str, args: tuple[str, ...], version: int | None = None) -> Decide:
    """Return the write that starts a run, with the job's own arguments if `args` is empty.

    With a `version`, it is refused if the job has changed or has begun another run since.
    """

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        service = find_service(view, reference)
        if service.job is None:
            raise PreconditionError(
                f"service {service.name} is not a job: create it with --mode replicated-job"
            )
        if version is not None:
            check_version(view, service.meta.version, version)
        return started_run(view, service, now, args)

    return decide


HANDLERS: Mapping[str, CallHandler] = {"service_run": run}
