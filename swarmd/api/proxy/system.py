"""Answers the endpoints that both the engine and swarmd handle: ping, version, info and volumes.

The engine's documents are kept as raw JSON per key, so that fields which swarmd does not know pass
through untouched. While the engine is down or hangs, the last document that was seen is shown with
a warning.

A kept volume has a service's data. swarmd protects it from prunes with a container that has it, the
holder.
"""

from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Protocol

import msgspec

from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response
from swarmd.api.proxy.documents import Document, answered, merged, read
from swarmd.api.proxy.upstream import Upstream
from swarmd.defaults import LEVEL_HEADER
from swarmd.errors import EngineError, UnsupportedError
from swarmd.health.doctor.facts import Limits
from swarmd.health.doctor.host_findings import near_limits
from swarmd.store.entry import FEATURE_LEVEL

#: How long a ping waits for the engine before it answers from what is known.
_REFRESH_TIMEOUT_S = 1.0


class SwarmStatus(Protocol):
    """The node's swarm status as clients see it, read from memory."""

    def state(self) -> str:
        """`inactive`, `pending`, `error`, `locked`, `active/worker` or `active/manager`."""
        ...

    def section(self) -> Mapping[str, object]:
        """The `Swarm` field of `/info`.  Its `Warnings` are added to the engine's warnings."""
        ...


class _KeptVolumes(Protocol):
    """The volumes that this node holds against prunes, while it is in a swarm."""

    async def remove_if_kept(self, name: str) -> bool: ...

    async def restore_holders(self) -> None: ...


class _VolumeCreate(msgspec.Struct, frozen=True):
    cluster: object = msgspec.field(default=None, name="ClusterVolumeSpec")


class Merged:
    """Handlers of the merged paths that have nothing to do with networks."""

    def __init__(
        self,
        upstream: Upstream,
        swarm: SwarmStatus,
        *,
        release: str,
        limits: Callable[[], Limits] = Limits,
        get_kept: Callable[[], _KeptVolumes | None] = lambda: None,
    ) -> None:
        self._get_kept = get_kept
        #: Reads how close the host is to its limits.
        self._limits = limits
        self._upstream = upstream
        self._swarm = swarm
        #: swarmd's own version, which `/version` shows as a component of the server.
        self._release = release
        #: The last seen documents of "info" and "version".
        self._seen: dict[str, Document] = {}

    def handlers(self) -> Mapping[str, Handler]:
        """The handlers by route name."""
        return {
            "ping": self.ping,
            "version": self.version,
            "info": self.info,
            "volume_create": self.volume_create,
            "volume_remove": self.volume_remove,
            "volume_prune": self.volume_prune,
        }

    async def ping(self, request: Request) -> Response:
        """Answer a ping with the headers from which a client chooses API version and flags."""
        await self._upstream.refresh(_REFRESH_TIMEOUT_S)
        facts = self._upstream.facts
        headers = {
            **facts.headers,
            **({"Builder-Version": facts.builder} if facts.builder else {}),
            "Cache-Control": "no-cache, no-store, must-revalidate",
            "Content-Type": "text/plain; charset=utf-8",
            "Pragma": "no-cache",
            "Swarm": self._swarm.state(),
            LEVEL_HEADER: str(FEATURE_LEVEL),
        }
        return Response(headers=headers, body=b"" if request.method == "HEAD" else b"OK")

    async def version(self, request: Request) -> Response:
        """The engine's `/version`, with swarmd's API versions and swarmd as a component."""
        await self._upstream.refresh(_REFRESH_TIMEOUT_S)
        document = await self._fetch_document("version", request)
        if isinstance(document, Response):
            return document
        offered = str(self._upstream.facts.offered)
        components = read(document.get("Components"), list[Document]) or []
        return respond.json(
            merged(
                document,
                ApiVersion=offered,
                MinAPIVersion=str(self._upstream.facts.oldest),
                Components=[
                    *(_with_api_version(component, offered) for component in components),
                    {"Name": "swarmd", "Version": self._release},
                ],
            )
        )

    async def info(self, request: Request) -> Response:
        """The engine's `/info`, with swarmd's `Swarm` field."""
        # This spares the engine, which runs several programs to answer `/info`.
        if request.query.get("only") == "swarm":
            return respond.json({"Swarm": self._swarm.section()})
        document = await self._fetch_document("info", request)
        if isinstance(document, Response):
            return document
        section = self._swarm.section()
        reported = section.get("Warnings")
        warnings = [*(reported if isinstance(reported, list) else ()), *self._limit_warnings()]
        if warnings:
            engine_warnings = read(document.get("Warnings"), list[str]) or []
            document = merged(document, Warnings=[*engine_warnings, *warnings])
        return respond.json(merged(document, Swarm=section))

    def _limit_warnings(self) -> list[str]:
        return [
            f"WARNING: {finding.text}" + (finding.remedy and f" Run: {finding.remedy}")
            for finding in near_limits(self._limits())
        ]

    async def _fetch_document(self, name: str, request: Request) -> Document | Response:
        """Return the engine's document or error, or the last seen document while it is down."""
        try:
            async with self._upstream.unless_hung():
                answer = await self._upstream.forward(request)
        except EngineError as error:
            last_seen = self._seen.get(name, {})
            warnings = read(last_seen.get("Warnings"), list[str]) or []
            return merged(last_seen, Warnings=[*warnings, f"WARNING: {error}"])
        if answer.status != HTTPStatus.OK:
            return answer
        self._seen[name] = answered(answer, Document)
        return self._seen[name]

    async def volume_create(self, request: Request) -> Response:
        """Forward to the engine, but refuse cluster volumes: its error for them would mislead."""
        volume_spec = read(request.body, _VolumeCreate)
        if volume_spec is not None and volume_spec.cluster is not None:
            raise UnsupportedError(
                "volumes of the swarm (cluster volumes) are not supported: leave out --type, "
                "--scope, --sharing and similar flags, and each node creates its own volume"
            )
        return await self._upstream.forward(request)

    async def volume_remove(self, request: Request) -> Response:
        """Remove a kept volume, although the holder has it.

        The engine answers for any other volume, and for one that cannot be removed.
        """
        if (kept_volumes := self._get_kept()) and await kept_volumes.remove_if_kept(
            request.params["id"]
        ):
            return respond.empty()
        return await self._upstream.forward(request)

    async def volume_prune(self, request: Request) -> Response:
        """Restore the holder of kept volumes, then forward the prune to the engine.

        A script that clears up may just have removed all containers.
        """
        if kept_volumes := self._get_kept():
            await kept_volumes.restore_holders()
        return await self._upstream.forward(request)


def _with_api_version(component: Document, offered: str) -> Document:
    """Set the API version in the "Engine" component, which repeats it."""
    if read(component.get("Name"), str) != "Engine":
        return component
    details = read(component.get("Details"), Document) or {}
    return merged(component, Details=merged(details, ApiVersion=offered))
