"""A simulated API client, without HTTP, that retries with the same request id.

It records each acknowledged write, which must be in every later state whatever happens. A retry of
an answered request must get the first answer again.
"""

import asyncio
import gzip
from collections.abc import AsyncIterator, Awaitable, Callable
from random import Random
from typing import Any

import msgspec

from swarmd.api.leader import REQUEST_ID_HEADER
from swarmd.api.message import Handler, Request, Response, Upload
from swarmd.daemon.daemon import Daemon
from swarmd.defaults import DEPLOYMENT_HEADER
from swarmd.engine.archive import digest_of, layers_of
from swarmd.engine.built import count_known
from swarmd.engine.version import ApiVersion
from swarmd.errors import NotAuthenticatedError, SwarmError, UnavailableError
from swarmd.model.ids import RequestID, id_from
from swarmd.model.names import built_name
from swarmd.model.user import Caller
from swarmd.ports import Seconds
from swarmd.sim.checks.agreement import Acknowledged
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.fakes.engine_state import archive_of
from swarmd.sim.world import Machine, World

API = ApiVersion(1, 51)
#: How often a request with an unknown outcome is sent again.
RETRIES = 3
#: The longest pause before such a retry.
PAUSE_S = 3.0
#: Share of the answered requests that are repeated anyway.
REPEATED = 0.15
#: The handlers that are called without a request id. The first is part of a request that also
#: covers the engine's networks, and the others may have nothing to write.
NAMELESS = (
    "cluster_network_remove",
    "stack_report",
    "operation_cancel",
    "loss_accept",
    "stack_expiry_update",
)


class Found(msgspec.Struct, rename="pascal"):
    """What a client reads of an object."""

    id: str = msgspec.field(name="ID")
    version: dict[str, int]


class Client:
    """The API client that all simulated users of one world share."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._chance = Random(f"client {world.seed}")
        self._count = 0
        #: requests that were answered
        self.answered = 0
        #: the newest version of each object that anybody has read
        self._newest_versions: dict[tuple[str, str], int] = {}
        #: The acknowledged writes, by their request ids.
        self.acknowledged: dict[RequestID, Acknowledged] = {}

    async def version(self, handler: str, reference: str) -> str:
        """The object's current version, for an update.  Raises SwarmError or UnansweredError."""
        return str((await self.read(handler, reference)).version["Index"])

    async def read(self, handler: str, reference: str) -> Found:
        """Read an object's id and version from any manager.  Raises SwarmError or UnansweredError."""
        return await self.read_as(Found, handler, reference)

    async def read_as[FoundT: Found](
        self, kind: type[FoundT], handler: str, reference: str, manager: Machine | None = None
    ) -> FoundT:
        """Read an object as `kind`, from `manager` if one is given.

        Raises SwarmError or UnansweredError.
        """
        least = self._newest_versions.get((handler, reference), 0)
        response = await self._ask(handler, _build_request("GET", reference, b"", {}, ""), manager)
        assert isinstance(response.body, bytes)
        found = msgspec.json.decode(response.body, type=kind)
        version = found.version["Index"]
        if version < least:
            self._world.violate(f"a client reads {reference} of {version}, after one of {least}")
        self._newest_versions[handler, reference] = max(
            version, self._newest_versions.get((handler, reference), 0)
        )
        return found

    async def read_list(self, handler: str) -> list[dict[str, Any]]:
        """Read a list from any manager.  Raises SwarmError or UnansweredError."""
        response = await self._ask(handler, _build_request("GET", "", b"", {}, ""))
        assert isinstance(response.body, bytes)
        return msgspec.json.decode(response.body, type=list[dict[str, Any]])

    async def write(
        self,
        handler: str,
        method: str,
        reference: str,
        body: bytes = b"",
        first: Machine | None = None,
        /,
        *,
        deployment: str = "",
        **query: str,
    ) -> Seconds:
        """Send a write, and return the time at which it was acknowledged.

        The first attempt goes to the manager `first`, if one is given. The request may be repeated
        afterwards. Raises SwarmError if the first attempt was refused, so that nothing changed, and
        UnansweredError if the outcome is unknown.
        """
        request = self._build_write(handler, method, reference, body, query, deployment=deployment)
        return await self._send(handler, request, first)

    async def write_as(
        self,
        caller: Caller,
        handler: str,
        method: str,
        reference: str,
        body: bytes = b"",
        /,
        *,
        deployment: str = "",
        **query: str,
    ) -> Seconds:
        """Like `write`, with a token."""
        request = self._build_write(handler, method, reference, body, query, deployment=deployment)
        return await self._send(handler, msgspec.structs.replace(request, caller=caller), None)

    async def ship(
        self, stack: str, service: str, *layers: bytes, manager: Machine | None = None
    ) -> str:
        """Ship an image of these layers, and return its name.  Raises SwarmError, UnansweredError."""
        config = msgspec.json.encode({"rootfs": {"diff_ids": list(map(digest_of, layers))}})
        name = built_name(stack, service, "amd64", digest_of(config))
        manager = manager or self._pick_manager()
        request = _build_request("POST", stack, b"", {"name": name}, "")
        answer = await self._ask("stack_layers", request, manager)
        assert isinstance(answer.body, bytes)
        known = count_known(layers_of(config), msgspec.json.decode(answer.body)["Chains"])

        async def chunks() -> AsyncIterator[bytes]:
            yield gzip.compress(archive_of(config, *layers[known:]), mtime=0)

        upload = Upload(**msgspec.structs.asdict(request), chunks=chunks())
        await self._ask("stack_image", upload, manager)
        return name

    def _build_write(
        self,
        handler: str,
        method: str,
        reference: str,
        body: bytes,
        query: dict[str, str],
        *,
        deployment: str,
    ) -> Request:
        self._count += 1
        given = "" if handler in NAMELESS else f"{self._count}"
        request = _build_request(method, reference, body, query, given)
        terms = {DEPLOYMENT_HEADER: deployment} if deployment else {}
        return msgspec.structs.replace(request, headers={**request.headers, **terms})

    async def _send(self, handler: str, request: Request, first: Machine | None) -> Seconds:
        answer = await self._send_with_retries(handler, request, first)
        answered = self._world.loop.now
        self.answered += 1
        if request.header(REQUEST_ID_HEADER) and self._chance.random() < REPEATED:
            await self._repeat(handler, request, answer)
        return answered

    async def _send_with_retries(
        self, handler: str, request: Request, first: Machine | None
    ) -> bytes:
        for attempt in range(RETRIES + 1):
            try:
                response = await self._ask(handler, request, None if attempt else first)
            except UnansweredError:
                await asyncio.sleep(self._chance.uniform(0.2, PAUSE_S))
            except SwarmError as error:
                if attempt:  # an earlier attempt may still arrive somewhere
                    raise UnansweredError(str(error)) from error
                raise
            else:
                assert isinstance(response.body, bytes)
                return response.body
        raise UnansweredError(handler)

    async def _repeat(self, handler: str, request: Request, first: bytes) -> None:
        """Repeat an acknowledged write, as if its answer had been lost, and check the second answer."""
        await asyncio.sleep(self._chance.uniform(0.0, PAUSE_S))
        what = f"{handler} {request.params['id']}"
        try:
            again = await self._ask(handler, request)
        except UnansweredError, NotAuthenticatedError:  # the token may have been revoked since
            return
        except SwarmError as error:
            self._world.violate(f"a retry of the acknowledged {what} was refused: {error}")
            return
        assert isinstance(again.body, bytes)
        if _strip_warnings(again.body) != _strip_warnings(first):
            self._world.violate(f"a retry of the acknowledged {what} got a different response")

    async def _ask(
        self, handler: str, request: Request, manager: Machine | None = None
    ) -> Response:
        machine = manager or self._pick_manager()

        async def ask(daemon: Daemon) -> Response:
            response = await _find_handler(daemon, handler)(request)
            self._record_acknowledged(machine.name, daemon, handler, request)
            return response

        return await at(machine, ask)

    def _pick_manager(self) -> Machine:
        managers = [
            machine
            for machine in self._world.live()
            if machine.daemon and machine.daemon.standing().is_manager
        ]
        if not managers:
            raise UnansweredError("no manager")
        return self._chance.choice(managers)

    def _record_acknowledged(
        self, name: str, daemon: Daemon, handler: str, request: Request
    ) -> None:
        """Record an acknowledged write, and check that the manager that answered has applied it."""
        given = request.header(REQUEST_ID_HEADER)
        if not given or not daemon.standing().is_manager:
            return
        request_id = RequestID(id_from("request", request.principal, handler, given))
        index = daemon.view().answered(request_id)
        what = f"{handler} {request.params['id']} (request {given})"
        if index is None:
            self._world.violate(f"{name} acknowledged {what} and does not have it")
            return
        self.acknowledged[request_id] = Acknowledged(what, request_id, index)
        self._world.trace("acknowledged", name, what, index)


def _strip_warnings(body: bytes) -> bytes:
    """A response without a service's warnings, which describe the state at the time of the retry."""
    return body.partition(b'"Warnings":')[0]


async def at(machine: Machine, ask: Callable[[Daemon], Awaitable[Response | None]]) -> Response:
    """Call `ask` on one machine's daemon, and return its response. Raises as `answer` does."""
    daemon = machine.daemon
    if daemon is None:
        raise UnansweredError(f"{machine.name} does not run")
    return await answer(machine, ask(daemon)) or Response()


async def answer[T](machine: Machine, work: Awaitable[T]) -> T:
    """Run `work` in the machine's process and return its result.

    Raises SwarmError for a refusal, UnansweredError if the process died or could not do it.
    """
    process = machine.host.process
    assert process is not None
    done: list[T] = []
    refused: list[SwarmError] = []

    async def run() -> None:
        try:
            done.append(await work)
        except SwarmError as error:
            refused.append(error)

    await asyncio.wait([process.spawn(run())])
    for error in refused:
        if isinstance(error, UnavailableError):
            raise UnansweredError(str(error)) from error
        raise error
    if not done:
        raise UnansweredError(f"{machine.name} died")
    return done[0]


def _find_handler(daemon: Daemon, name: str) -> Handler:
    """Return the daemon's API handler with this name.

    For networks it is the inner one, without the step that merges them with the engine's networks.
    """
    networks = daemon.nouns.networks
    match name:
        case "cluster_network_create":
            return networks.create
        case "cluster_network_remove":
            return lambda request: networks.remove(request.params["id"], request)
        case "stack_layers" | "stack_image":
            return daemon.images.handlers()[name]
        case _:
            return daemon.nouns.handlers()[name]


def _build_request(
    method: str, reference: str, body: bytes, query: dict[str, str], request_id: str
) -> Request:
    named = {REQUEST_ID_HEADER: request_id} if request_id else {}
    return Request(
        method=method,
        target=f"/{reference}",
        params={"id": reference},
        version=API,
        query=query,
        headers={"content-type": "application/json", **named},
        body=body,
    )
