"""`/swarmd/pools/{id}/grow`: the manager that receives the request has a node enlarge its pool.

A pool is the btrfs file system in which a node keeps its mirrored volumes.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Annotated

import msgspec

from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response
from swarmd.api.read import read_json
from swarmd.errors import PreconditionError, SwarmError
from swarmd.lib.advice import NextStep
from swarmd.model.node import Node
from swarmd.store.find import find_node
from swarmd.store.view import View
from swarmd.volumes.hosts import HostFacts, HostRequest
from swarmd.volumes.lookups import absence, name_of

_ON_HOST = "run `sudo swarmd volume pool grow` there, with --size for a file"


class _Growth(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    #: The new size of the pool's file. Without it, the node chooses one.
    size_bytes: Annotated[int, msgspec.Meta(gt=0, lt=1 << 62)] | None = None


class PoolHandlers:
    """The handler that grows a pool.  The callables raise NotManagerError on other nodes."""

    def __init__(
        self, view: Callable[[], View], ask: Callable[[Node, HostRequest], Awaitable[HostFacts]]
    ) -> None:
        self._view = view
        self._ask = ask

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers by route name."""
        return {"pool_grow": self._grow}

    async def _grow(self, request: Request) -> Response:
        growth = read_json(request, msgspec.json.Decoder(_Growth).decode, _Growth())
        node = find_node(self._view(), request.params["id"])
        name = name_of(node)
        if reason := absence(node):
            raise PreconditionError(f"{name} {reason}").with_steps(
                NextStep("see what to do about it", ("swarmd", "status"))
            )
        order = HostRequest(grows_pool=True, size_bytes=growth.size_bytes or 0)
        try:
            facts = await self._ask(node, order)
        except SwarmError as error:
            raise PreconditionError(
                f"{name} has not confirmed the growth ({error}): try again, or {_ON_HOST}"
            ) from error
        if facts.pool is None or facts.pool_problem:
            raise PreconditionError(f"the pool of {name} did not grow: {facts.pool_problem}")
        return respond.json(
            {
                "Hostname": name,
                "HasGrown": facts.has_pool_grown,
                "FreeBytes": facts.pool.space.free_bytes,
                "TotalBytes": facts.pool.space.total_bytes,
            }
        )
