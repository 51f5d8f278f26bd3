"""Loads the manager's code when it is first needed, and stands in for its handlers until then."""

from collections.abc import Mapping
from functools import partial

from swarmd.api import routes
from swarmd.api.dispatch import RequestRouter, merge_handlers
from swarmd.api.docker import networks
from swarmd.api.docker.swarm import SwarmHandlers
from swarmd.api.leader import Forwarder
from swarmd.api.message import Handler, Request, Response
from swarmd.ca.crypto import X509Crypto
from swarmd.daemon.daemon import Daemon
from swarmd.linux.thread import run_in_new_thread


async def load_manager_code() -> None:
    """See `Ports`.  The thread lets the node answer gossip and send heartbeats meanwhile."""

    def load() -> None:
        import swarmd.daemon.manager_code  # noqa: F401, PLC0415

    await run_in_new_thread("imports", load)


def make_network_forwarder(daemon: Daemon) -> Forwarder:
    """A forwarder without the manager's code, since workers list networks too."""
    return Forwarder(daemon, daemon, networks.HANDLERS)


class DeferredHandlers:
    """Answers all routes for which a worker has no handler of its own."""

    def __init__(self, daemon: Daemon, *parts: Mapping[str, Handler]) -> None:
        """The `parts` are the handlers that every node has."""
        self._daemon, self._parts = daemon, parts
        self._loaded: Mapping[str, Handler] = {}
        #: the routes that only the leader answers; empty until the handlers are loaded
        self.forwarded: set[str] = set()

    def make_router(self) -> RequestRouter:
        """A router for all routes."""
        names = routes.names(routes.Kind.OURS).difference(*self._parts)
        handlers: dict[str, Handler] = {name: partial(self._answer, name) for name in names}
        membership = SwarmHandlers(self._daemon, handlers["swarm_update"])
        handlers.update(swarm_join=membership.join, swarm_leave=membership.leave)
        return RequestRouter(*self._parts, handlers)

    async def _answer(self, name: str, request: Request) -> Response:
        if not self._loaded:
            if _is_for_managers(name):
                self._daemon.require_manager()
            await load_manager_code()
            self._loaded = self._loaded or self._make_handlers()
            self.forwarded.update(self._daemon.nouns.forwarded)
        return await self._loaded[name](request)

    def _make_handlers(self) -> Mapping[str, Handler]:
        from swarmd.api.extensions.backup import Backups  # noqa: PLC0415 - manager code
        from swarmd.api.extensions.doctor import Doctor  # noqa: PLC0415 - manager code

        daemon = self._daemon
        return merge_handlers(
            *self._parts,
            *daemon.manager_api.list_handlers(),
            Doctor(daemon, X509Crypto(), daemon.nouns.handlers()["problem_list"]).handlers(),
            Backups(daemon).handlers(),
        )


def _is_for_managers(name: str) -> bool:
    """Whether it is one of Docker's routes of cluster objects, which tools try on workers too."""
    return not routes.BY_NAME[name].pattern.startswith(("/swarm/", "/swarmd/"))
