"""Connects a client to a TCP port of a container on this node, from inside its network namespace.

So the port need not be published, and the image needs no program for it.
"""

import os
import re
from http import HTTPStatus
from urllib.parse import quote

import msgspec
from aiohttp import web

from swarmd.api.proxy.documents import answered
from swarmd.api.proxy.hijack import Spent, splice_socket
from swarmd.api.proxy.upstream import Upstream
from swarmd.errors import BadRequestError, ConflictError, NotFoundError, UnavailableError
from swarmd.linux.task_probes import connect_inside
from swarmd.ports.task_probes import ProbeRequest

_CONNECT_TIMEOUT_S = 5.0
_MAX_PORT = 65535


class _Endpoint(msgspec.Struct):
    address: str = msgspec.field(name="IPAddress", default="")


class _NetworkSettings(msgspec.Struct, rename="pascal"):
    networks: dict[str, _Endpoint] | None = None


class _State(msgspec.Struct, rename="pascal"):
    pid: int


class _Container(msgspec.Struct, rename="pascal"):
    id: str
    state: _State
    network_settings: _NetworkSettings


async def forward_port(request: web.BaseRequest, engine: Upstream, name: str) -> Spent:
    """Join the client to the query's `port` on the container's loopback, or else on its addresses."""
    port = request.query.get("port", "")
    if not (re.fullmatch("[1-9][0-9]{0,4}", port) and int(port) <= _MAX_PORT):
        raise BadRequestError(f"port must be a number from 1 to {_MAX_PORT}")
    answer = await engine.ask("GET", f"/containers/{quote(name, safe='')}/json")
    if answer.status != HTTPStatus.OK:
        raise NotFoundError("container", name)
    container = answered(answer, _Container)
    failures = []
    network_addresses = [
        endpoint.address for endpoint in (container.network_settings.networks or {}).values()
    ]
    for address in filter(None, ("127.0.0.1", *network_addresses, "::1")):
        target = ProbeRequest(
            container_id=container.id,
            pid=container.state.pid,
            address=address,
            port=int(port),
            scheme="tcp",
            timeout_s=_CONNECT_TIMEOUT_S,
        )
        try:
            connected = await connect_inside(target)
        except ProcessLookupError as error:
            raise ConflictError(f"container {name} is not running") from error
        except OSError as error:
            failures.append(os.strerror(error.errno).lower() if error.errno else "no answer")
        else:
            return await splice_socket(request, connected)
    raise UnavailableError(
        f"cannot connect to port {port} of {name} ({failures[0]}): check that it listens there"
    )
