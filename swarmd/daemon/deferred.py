"""Imports code only when it is first needed, so that a worker's daemon stays small.

The classes here are placeholders that import the real code on their first call: the API handlers of
a manager, and the *follower*, which deploys the commits of a git branch.
"""

import asyncio
import linecache
from collections.abc import Callable, Mapping
from functools import partial

from swarmd.api import respond, routes
from swarmd.api.dispatch import RequestRouter, merge_handlers
from swarmd.api.docker import networks
from swarmd.api.docker.swarm import SwarmHandlers
from swarmd.api.extensions.backup import Backups
from swarmd.api.leader import Forwarder
from swarmd.api.message import Handler, Request, Response
from swarmd.daemon.daemon import Daemon
from swarmd.daemon.lifecycle.leave import depart
from swarmd.linux.thread import run_in_new_thread
from swarmd.ports.follower import FollowerJob, FollowerResult
lazy from swarmd.api.extensions import doctor_report
lazy from swarmd.api.extensions.doctor import Doctor
lazy from swarmd.daemon.follower import run_follower


async def load_manager_code() -> None:
    """Import the code that only managers need.

    The import runs in a thread, so that the node can answer gossip and send heartbeats meanwhile.
    """

    def load() -> None:
        import swarmd.daemon.manager_code  # noqa: F401, PLC0415 - in this thread

    await run_in_new_thread("imports", load)
    linecache.clearcache()  # Free the source code that `raft/pinned.py` has read.


def make_network_forwarder(daemon: Daemon) -> Forwarder:
    """Return a forwarder that needs none of the manager's code, since workers list networks too."""
    return Forwarder(daemon, daemon, networks.HANDLERS)


class DeferredFollower:
    """See `Follower`.  The daemon sets `make_protocol` before its node runs."""

    #: Creates the HTTP protocol for a connection that acts with the token of this digest.
    make_protocol: Callable[[str], asyncio.Protocol]

    async def run(self, job: FollowerJob, token_digest: str) -> FollowerResult:
        """See `Follower`."""
        return await run_follower(job, partial(self.make_protocol, token_digest))


class DeferredHandlers:
    """Answers all routes for which a worker has no handler of its own."""

    def __init__(self, daemon: Daemon, *parts: Mapping[str, Handler]) -> None:
        """The `parts` are the handlers that every node has."""
        self._daemon = daemon
        self._common_handlers = parts
        #: The handlers by route name.  It is empty until a request needs the manager's code.
        self._loaded_handlers: Mapping[str, Handler] = {}
        #: The routes that only the leader answers.  It is empty until the handlers are loaded.
        self.forwarded: set[str] = set()

    def make_router(self) -> RequestRouter:
        """Return a router for all routes."""
        names = routes.names(routes.Kind.OURS).difference(*self._common_handlers)
        handlers: dict[str, Handler] = {name: partial(self._answer, name) for name in names}
        membership = SwarmHandlers(
            self._daemon, handlers["swarm_update"], partial(depart, lambda: self._daemon.node)
        )
        handlers |= {**membership.handlers(), **Backups(self._daemon).handlers()}
        return RequestRouter(*self._common_handlers, handlers)

    async def _answer(self, name: str, request: Request) -> Response:
        if not self._loaded_handlers:
            has_raft_log = self._daemon.standing().has_log
            if not has_raft_log:
                if name == "doctor":
                    return await self._examine_this_node(request)
                self._daemon.require_manager()  # This raises an error with the reason.
            await load_manager_code()
            self._loaded_handlers = self._loaded_handlers or self._make_handlers()
            self.forwarded.update(self._daemon.nouns.forwarded)
        return await self._loaded_handlers[name](request)

    async def _examine_this_node(self, request: Request) -> Response:
        nodes = await self._daemon.examine(is_local=request.flag("local"))
        return respond.json(doctor_report.report_without_records(nodes, self._daemon.standing()))

    def _make_handlers(self) -> Mapping[str, Handler]:
        daemon = self._daemon
        return merge_handlers(
            *self._common_handlers,
            *daemon.manager_api.list_handlers(),
            Doctor(daemon, daemon.crypto, daemon.nouns.handlers()["problem_list"]).handlers(),
            Backups(daemon).handlers(),
        )
