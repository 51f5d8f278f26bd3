"""`GET /swarmd/nodes/{id}/logs`: the log of a node's daemon, with its versions and flags.

Every daemon answers for itself.  A manager asks another node's API, and finds that node in its own
copy of the state, so no leader is needed.
"""

import asyncio
import platform
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from http import HTTPStatus
from typing import Any, Protocol
from urllib.parse import urlencode

import msgspec

import swarmd
from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response
from swarmd.api.proxy.upstream import Upstream
from swarmd.api.read import read_number, read_time
from swarmd.config import DaemonConfig
from swarmd.defaults import ERROR_CODE_HEADER
from swarmd.errors import EngineError, ErrorCode, NotManagerError, UnavailableError
from swarmd.health.doctor import log_files
from swarmd.lib.advice import NextStep
from swarmd.lib.decoding import UNREADABLE
from swarmd.linux.thread import CallThread
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeState
from swarmd.peers.api_tunnel import UNREACHED
from swarmd.ports import Seconds
from swarmd.store.find import find_node
from swarmd.store.view import View

_SELF = "self"
#: The timeout for reading this node's log from its disk.
_READ_TIMEOUT_S: Seconds = 10.0
#: The timeout for asking another node.
_ASK_TIMEOUT_S: Seconds = 15.0
#: The largest answer of another node: its two log files, and room for the rest.
_MAX_ANSWER_BYTES = 3 * log_files.FILE_BYTES
_MAX_REASON_CHARS = 500
_JOURNAL_ADVICE = "run `journalctl -u swarmd` on that host"


class Records(Protocol):
    """What `NodeLogs` needs from the daemon."""

    def view(self) -> View:
        """Committed state.  Raises NotManagerError."""
        ...

    def own_id(self) -> NodeID:
        """Return this node's id; empty outside a swarm."""
        ...


class NodeLog(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The response: a node's log entries, versions and settings."""

    hostname: str
    versions: dict[str, str]
    settings: dict[str, Any]
    entries: list[log_files.Entry]


class NodeLogs:
    """Serves the logs of nodes until `close` is called.

    `socket_of` returns the path of a socket that leads to another node's API.
    """

    def __init__(
        self, config: DaemonConfig, records: Records, socket_of: Callable[[NodeID], Awaitable[str]]
    ) -> None:
        self._config = config
        self._records = records
        self._socket_of = socket_of
        #: Reads have their own thread, because on the disk's thread they would hold up Raft's
        #: writes.
        self._thread = CallThread("log reader", skips_cancelled=True)

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers by route name."""
        return {"node_logs": self.logs}

    def close(self) -> None:
        """Let the thread end."""
        self._thread.stop()

    async def logs(self, request: Request) -> Response:
        """Respond with the entries that `since`, `after` and `tail` select."""
        read = partial(
            log_files.read,
            self._config.state_dir,
            after=read_number(request, "after") or 0,
            since=read_time(request, "since") or 0,
            tail=read_number(request, "tail"),
        )
        node = self._find_other_node(request.params["id"])
        if node:
            return respond.json(await self._ask(node, request))
        return respond.json(await self._read_own_log(read))

    def _find_other_node(self, reference: str) -> Node | None:
        own_id = self._records.own_id()
        if reference in (_SELF, own_id):
            return None
        try:
            node = find_node(self._records.view(), reference)
        except NotManagerError as error:
            if reference == platform.node():
                return None
            raise NotManagerError(
                f"only a manager can ask {reference} for its log: run the command on a manager, or "
                "on that host"
            ) from error
        return None if node.id == own_id else node

    async def _read_own_log(self, read: Callable[[], list[log_files.Entry]]) -> NodeLog:
        try:
            async with asyncio.timeout(_READ_TIMEOUT_S):
                entries = await self._thread.run(read)
        except OSError as error:
            reason = str(error) or "the disk does not answer"
            raise UnavailableError(
                f"the log cannot be read ({reason}): {_JOURNAL_ADVICE}"
            ) from error
        return NodeLog(
            hostname=platform.node(),
            versions={
                "swarmd": swarmd.__version__,
                "Python": platform.python_version(),
                "Kernel": platform.release(),
            },
            settings=msgspec.structs.asdict(self._config),
            entries=entries,
        )

    async def _ask(self, node: Node, request: Request) -> NodeLog:
        name = node.hostname or node.id
        upstream = Upstream(await self._socket_of(node.id), _MAX_ANSWER_BYTES)
        await upstream.open()
        try:
            async with asyncio.timeout(_ASK_TIMEOUT_S):
                target = f"/swarmd/nodes/{_SELF}/logs?{urlencode(request.query)}"
                answer = await upstream.ask("GET", target)
        except (EngineError, TimeoutError) as error:
            raise _make_no_answer_error(node, "no complete answer came") from error
        finally:
            await upstream.close()
        assert isinstance(answer.body, bytes)
        try:
            if answer.status == HTTPStatus.OK:
                return msgspec.json.decode(answer.body, type=NodeLog)
            refusal = msgspec.json.decode(answer.body, type=dict[str, object])
        except UNREADABLE as error:
            raise _make_no_answer_error(node, "its answer cannot be read") from error
        reason = str(refusal.get("message", ""))
        if answer.headers.get(ERROR_CODE_HEADER) == ErrorCode.UNREACHABLE:
            raise _make_no_answer_error(node, reason.removeprefix(UNREACHED)[:_MAX_REASON_CHARS])
        raise UnavailableError(f"{name}: {reason[:_MAX_REASON_CHARS]}")


def _make_no_answer_error(node: Node, reason: str) -> UnavailableError:
    state = "is down" if node.status.state is NodeState.DOWN else "does not answer"
    name = node.hostname or node.id
    return UnavailableError(f"node {name} {state} ({reason})").with_steps(
        NextStep("read its log, even without its daemon", ("swarmd", "node", "logs"), host=name)
    )
