"""Request bodies of the console and of swarmd's own API routes."""

import contextlib
from collections.abc import Coroutine
from functools import partial
from types import SimpleNamespace
from typing import Any

import msgspec

from swarmd.api.access.writes import check_constraints
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.extensions import job_runs, stacks, users
from swarmd.api.extensions.images import _read_pull
from swarmd.api.extensions.offline import Offline
from swarmd.api.extensions.plan import Planning
from swarmd.api.extensions.saved_plans import SavedPlans
from swarmd.api.message import Request
from swarmd.api.versions import ApiVersion
from swarmd.ca.crypto import X509Crypto
from swarmd.console import actions, server
from swarmd.console import stacks as uploads
from swarmd.console.client import HttpError
from swarmd.console.operations import Cancellation, SlotChange
from swarmd.model.ids import RequestID
from swarmd.store.apply import apply
from swarmd.store.entry import FEATURE_LEVEL, PutCluster, PutNode
from swarmd.store.tables import Tables
from tests.fuzz.damage import json
from tests.fuzz.decoder import Decoder
from tests.fuzz.sample import sample
from tests.unit.store import records


def _offline() -> Offline:
    tables = Tables()
    cluster = msgspec.structs.replace(records.cluster(), feature_level=FEATURE_LEVEL)
    apply(tables, 1, records.entry(PutCluster(record=cluster), PutNode(record=records.node("n1"))))
    return Offline(tables.view(), X509Crypto(), bytes)


_OFFLINE = _offline()
_HANDLERS = _OFFLINE._handlers
_NAMED = {"Name": "a_b", "Labels": {"com.docker.stack.namespace": "a"}}
_REPORT = sample(stacks._Report)
_PLAN = {
    "Seed": "s",
    "Files": _REPORT["Files"],
    "Requests": [
        {"Method": "POST", "Path": "/configs/create", "Body": {**_NAMED, "Data": "YQ=="}},
        {
            "Method": "POST",
            "Path": "/services/create",
            "Query": {"version": "1"},
            "Headers": {"X-Registry-Auth": "e30="},
            "Body": {**_NAMED, "TaskTemplate": {"ContainerSpec": {"Image": "a"}}},
        },
    ],
}
_USER = {**sample(users._Body), "PasswordHash": f"scrypt${'0' * 32}${'0' * 64}"}


def _finish(call: Coroutine[Any, Any, object]) -> None:
    """Run a coroutine that waits for nothing but its next turn."""
    with contextlib.suppress(StopIteration):
        while True:
            call.send(None)


def _post(handler: CallHandler, body: bytes) -> None:
    request = Request(
        method="POST",
        target="/",
        params={"id": "a"},
        version=ApiVersion(1, 51),
        headers={"content-type": "application/json", "x-swarmd-deployment": "d"},
        body=body,
    )
    _finish(handler(Call(_OFFLINE._cluster, request, RequestID("r"))))


def _route(name: str, handler: CallHandler, body: object) -> Decoder:
    return Decoder(
        name=name, read=partial(_post, handler), inputs=json([msgspec.json.encode(body)])
    )


def _read_in_console(kind: Any, body: bytes) -> None:
    async def read() -> bytes:
        return body

    _finish(server._read_body(SimpleNamespace(read=read), kind))


def _console(name: str, kind: Any, *bodies: object) -> Decoder:
    return Decoder(
        name=f"console {name}",
        read=partial(_read_in_console, kind),
        inputs=json([msgspec.json.encode(body) for body in bodies or [sample(kind)]]),
        raises=(HttpError,),
    )


async def _pull(call: Call) -> None:
    asked = _read_pull(call.view, call.request)
    check_constraints(call.view, asked.service, asked.constraints, call.request.caller)


DECODERS = (
    _route("pull", _pull, {"Image": "a:1", "Constraints": ["node.id==a"], "Policy": "never"}),
    _route("plan", _HANDLERS["plan"], _PLAN),
    _route("whatif", _HANDLERS["whatif"], _PLAN),
    _route("saved plan", SavedPlans(Planning(_HANDLERS), X509Crypto())._save, _PLAN),
    _route("user", users.create, _USER),
    _route("job run", job_runs.run, {"Args": ["a"]}),
    _route("stack report", stacks.report, _REPORT),
    _console("login", server._Login),
    _console("action", actions.Action, sample(actions.Scale), sample(actions.Update)),
    _console("upload", uploads.Upload),
    _console("rollback", uploads.StackRollback),
    _console("slot", SlotChange, SlotChange(action="restore", slot="db.1", backup="b")),
    _console("cancellation", Cancellation, Cancellation(id="a")),
)
