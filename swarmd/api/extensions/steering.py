"""Pauses, resumes, promotes or aborts a service's update, and stops or starts a service.

The routes are `POST /swarmd/services/{id}/VERB`. `api.writes.steering` decides the writes.
"""

from collections.abc import Mapping
from functools import partial

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.api.read import read_object_version
from swarmd.api.writes.steering import VERBS, start_server, steer
from swarmd.dispatcher.control.kept_settings import describe_kept_in_rollback, restore_version
from swarmd.dispatcher.control.migrations import list_data_warnings
from swarmd.dispatcher.control.versions import way_back
from swarmd.model.service import Service
from swarmd.model.storage.homes import describe_lost_protection
from swarmd.stacks.unchanged_files import describe_unchanged_files
from swarmd.store.find import find_service
from swarmd.store.view import View


def _list_abort_warnings(view: View, service: Service) -> list[str]:
    rollback_target = way_back(view, service)
    if rollback_target is None:
        return []
    restored = restore_version(view, service, rollback_target).spec
    return [
        *list_data_warnings(view, service, rollback_target),
        *describe_kept_in_rollback(rollback_target.spec, restored),
        *describe_lost_protection(view.spec(service), restored),
        *describe_unchanged_files(view, view.spec(service), restored),
    ]


async def _steer(verb: str, call: Call) -> Response:
    has_version = "version" in call.request.query
    version = read_object_version(call.request, "service") if has_version else None
    reference = call.request.params["id"]
    is_conditional = verb == "start" and call.request.flag("if-server")
    warnings = []
    if verb == "abort":
        service = find_service(call.view, reference)
        warnings = _list_abort_warnings(call.view, service)
    await call.write(start_server(reference) if is_conditional else steer(verb, reference, version))
    return respond.json({"Warnings": warnings}) if warnings else respond.empty()


HANDLERS: Mapping[str, CallHandler] = {f"service_{verb}": partial(_steer, verb) for verb in VERBS}
