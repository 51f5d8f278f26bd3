"""Serves the unix socket through which the containers of tasks call swarmd's API."""

import logging
from pathlib import Path

from swarmd.api.access.discovery import Discovery
from swarmd.api.access.task_socket import TaskSocket, bind
from swarmd.api.dispatch import RequestRouter
from swarmd.api.proxy.upstream import Upstream
from swarmd.daemon.daemon import Daemon
from swarmd.daemon.deferred import make_network_forwarder
from swarmd.errors import StateError
from swarmd.lib.tasks import supervise
from swarmd.linux.clock import SystemRandom
from swarmd.linux.memory_files import root_for

log = logging.getLogger(__name__)


def api_folder(state_dir: str) -> Path:
    """Return the folder that tasks mount to reach the socket."""
    return Path(f"{root_for(state_dir)}-tasks", "api")


async def serve_tasks(
    daemon: Daemon, front: RequestRouter, upstream: Upstream, state_dir: str
) -> None:
    """Serve the socket until cancelled.

    The socket is bound before the first `await`, so it exists before the node starts any container.
    """
    networks = make_network_forwarder(daemon).handlers()["cluster_network_list"]
    daemon.discovery = Discovery(front, daemon, upstream, networks)
    server = TaskSocket(daemon.discovery.answer, upstream)
    try:
        listener = bind(api_folder(state_dir))
    except (OSError, StateError) as error:
        log.warning(
            "tasks with --api discover cannot work on this node", extra={"reason": str(error)}
        )
        return
    with listener:
        uniform = SystemRandom().uniform
        await supervise("task socket", lambda: server.run(listener), uniform, daemon.crashes)
