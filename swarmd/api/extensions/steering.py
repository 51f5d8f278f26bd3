"""`POST /swarmd/services/{id}/pause`, `resume`, `promote` and `abort`."""

from collections.abc import Mapping
from functools import partial

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.api.writes.steering import VERBS, steer


async def _steer(verb: str, call: Call) -> Response:
    await call.write(steer(verb, call.request.params["id"]))
    return respond.empty()


HANDLERS: Mapping[str, CallHandler] = {f"service_{verb}": partial(_steer, verb) for verb in VERBS}
