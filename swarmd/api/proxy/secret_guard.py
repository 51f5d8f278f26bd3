"""Keeps the secrets of tasks out of `docker cp`.

Secrets are bind mounts, which the engine copies like any file.  Even a proxy that lets a monitor
send only GET requests would therefore give away every secret in use.  The engine's other answers
hold no mounts: `export` has empty files in their places, and `HEAD archive` tells only a size and a
mode.
"""

import base64
import posixpath
from collections.abc import Callable
from http import HTTPStatus
from urllib.parse import parse_qs, quote, urlencode

import msgspec

from swarmd.api.message import Response
from swarmd.api.proxy.documents import answered
from swarmd.api.proxy.upstream import Upstream
from swarmd.errors import EngineError
from swarmd.lib.decoding import UNREADABLE
from swarmd.model.ids import TaskID

_STAT_HEADER = "x-docker-container-path-stat"


class _Mount(msgspec.Struct, frozen=True, rename="pascal"):
    source: str = ""
    destination: str = ""


class _Container(msgspec.Struct, frozen=True, rename="pascal"):
    id: str
    mounts: tuple[_Mount, ...] | None = None


class _Stat(msgspec.Struct, frozen=True, rename="camel"):
    #: The link's absolute and fully resolved target, or empty if the file is not a link.
    link_target: str = ""


class SecretGuard:
    """Checks the copies out of this node's containers."""

    def __init__(self, engine: Upstream, root: str, has_secrets: Callable[[TaskID], bool]) -> None:
        self._engine = engine
        self._has_secrets = has_secrets
        #: The folder that has one subfolder of secrets and configs per task, named by the task's
        #: id.
        self._root = root

    async def checked(self, reference: str, query: str) -> str:
        """Return the query for `GET archive`.  Raises EngineError if a secret would be copied.

        The query is encoded again, so that the engine cannot read another path in it than was
        checked.
        """
        path = parse_qs(query, True, errors="surrogateescape").get("path", [""])[0]
        answer = await self._engine.ask("GET", f"/containers/{quote(reference, safe='')}/json")
        container = answered(_require_ok(answer), _Container)
        paths = _Paths(self._engine, container.id)
        for mount in filter(self._is_secret, container.mounts or ()):
            copied_path = await paths.resolved(path)
            secret_path = await paths.resolved(mount.destination)
            if posixpath.commonpath((copied_path, secret_path)) == copied_path:
                raise EngineError(
                    HTTPStatus.FORBIDDEN,
                    f"this copy would include {mount.destination}, which may hold a secret. Copy "
                    "another path, read the file with `docker exec`, or start swarmd on the "
                    "container's node with --allow-secret-copies",
                )
        return _encode_query(path)

    def _is_secret(self, mount: _Mount) -> bool:
        """Whether the mount is a secret or config of a task that has secrets.

        Configs count too, because a config's template can include the task's secrets.
        """
        root, task_id = posixpath.split(posixpath.dirname(mount.source))
        return root == self._root and self._has_secrets(TaskID(task_id))


class _Paths:
    """Resolves paths in one container as its engine does: first `..`, then the links."""

    def __init__(self, engine: Upstream, container_id: str) -> None:
        self._engine = engine
        self._container_id = container_id
        #: The result of `_follow_link` for each path that was looked up.
        self._link_targets: dict[str, str | None] = {}

    async def resolved(self, path: str) -> str:
        """The path without links.  What follows a missing directory stays as it is."""
        current = "/"
        exists = True
        for name in filter(None, posixpath.normpath(f"/{path}").split("/")):
            current = posixpath.join(current, name)
            if exists:
                if current not in self._link_targets:
                    self._link_targets[current] = await self._follow_link(current)
                target = self._link_targets[current]
                current = target or current
                exists = target is not None
        return current

    async def _follow_link(self, path: str) -> str | None:
        """Return the link's target, the path itself if it is no link, or None if it is missing."""
        target = f"/containers/{self._container_id}/archive?{_encode_query(path)}"
        answer = await self._engine.ask("HEAD", target)
        if answer.status == HTTPStatus.NOT_FOUND:
            return None
        headers = {name.lower(): value for name, value in answer.headers.items()}
        try:
            stat = msgspec.json.decode(base64.b64decode(headers.get(_STAT_HEADER, "")), type=_Stat)
        except (*UNREADABLE, ValueError):
            message = f"the engine cannot look up {path!r} in the container: check the path"
            raise EngineError(HTTPStatus.INTERNAL_SERVER_ERROR, message) from None
        return stat.link_target or path


def _encode_query(path: str) -> str:
    return urlencode({"path": path}, errors="surrogateescape")


def _require_ok(answer: Response) -> Response:
    """Return the response, or raise the engine's error, such as "No such container"."""
    if answer.status != HTTPStatus.OK:
        raise EngineError(answer.status, answered(answer, dict[str, str]).get("message", ""))
    return answer
