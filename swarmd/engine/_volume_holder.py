"""Protects volumes from prunes with the *holder*: one running container that has them all.

An engine prunes no volume that a container has, and no container that runs.  A stopped container
would not do, because `docker system prune --volumes` removes it just before the volumes.  The engine
starts the holder before it answers its first request, so the protection needs no running swarmd.

The mounts of a container cannot change.  So each set of volumes gets a new holder, and the former
one is removed once that runs.

Only plain volumes are held.  After a restart with live-restore, the engine counts each volume of a
running container as mounted.  It would then skip the mount of a volume with a driver or options, and
the next task would write to the bare directory.
"""

import asyncio
import contextlib
import logging
import platform
import zlib
from collections.abc import AsyncIterator, Collection, Sequence
from typing import Protocol

import msgspec

from swarmd.engine import _idle_program
from swarmd.engine.calls import EngineCalls
from swarmd.engine.volumes import HOLDER_LABEL, HOLDER_PREFIX, Holder, parse_holders
from swarmd.errors import EngineError
from swarmd.ports import Volume

log = logging.getLogger(__name__)

_REPOSITORY = "swarmd-keeps"
_IMAGE = f"{_REPOSITORY}:sleep"
_NOBODY = "65534:65534"


class _Engine(Protocol):
    async def inspect_volume(self, name: str) -> Volume | None: ...

    async def create_container(self, name: str, body: bytes) -> str: ...

    async def start_container(self, container_id: str) -> None: ...

    async def remove_container(self, container_id: str) -> None: ...

    async def image_names(self, prefix: str) -> Sequence[str]: ...

    async def remove_image(self, image_id: str) -> bool: ...


class VolumeHolder:
    """Keeps the holder of one engine.  Its methods raise EngineError."""

    def __init__(self, engine: _Engine, calls: EngineCalls) -> None:
        self._engine = engine
        self._calls = calls
        self._lock = asyncio.Lock()
        #: the volumes that were plain when they were last inspected
        self._plain: set[str] = set()

    async def hold(self, names: Collection[str]) -> None:
        """Hold exactly those of the volumes that exist and are plain."""
        async with self._lock:
            await self._replace(await self._list_holders(), names)

    @contextlib.asynccontextmanager
    async def releasing(self, name: str) -> AsyncIterator[None]:
        """Let go of one volume, and do not hold it again until the block ends."""
        async with self._lock:
            holders = await self._list_holders()
            if name in (held := _list_held(holders)):
                try:
                    await self._replace(holders, held - {name})
                except EngineError as error:
                    if error.is_unreachable:
                        raise
                    # On a full disk, no new holder can be made until some volume is gone.
                    log.warning(
                        "could not protect the other volumes from prunes",
                        extra={"reason": error.message},
                    )
                    await self._remove([holder for holder in holders if name in holder.volumes])
            yield

    async def _list_holders(self) -> list[Holder]:
        filters = msgspec.json.encode({"label": [HOLDER_LABEL]}).decode()
        query = {"all": "1", "filters": filters}
        return parse_holders(await self._calls.call("GET", "/containers/json", query))

    async def _select_plain(self, holders: Sequence[Holder], names: Collection[str]) -> set[str]:
        """Return the names of plain volumes.  A holder would create a volume that is missing."""
        plain = self._plain & _list_held(holders) & set(names)  # a held volume cannot be replaced
        for name in sorted(set(names) - plain):
            volume = await self._engine.inspect_volume(name)
            if volume and volume.is_plain:
                plain.add(name)
        self._plain = plain
        return plain

    async def _replace(self, holders: Sequence[Holder], names: Collection[str]) -> None:
        """Make a holder of the plain volumes among `names` the only one."""
        volumes = await self._select_plain(holders, names)
        if not volumes:
            await self._remove(holders)
            if holders:
                await self._remove_images()
            return
        name = _name_holder(volumes)
        wanted = next((holder for holder in holders if holder.name == name), None)
        if wanted is None:
            await self._create(name, volumes)
        is_running = wanted is not None and wanted.is_running
        try:
            if not is_running and _idle_program.exists_for(platform.machine()):
                await self._engine.start_container(name)
        finally:  # Even a holder that does not run protects against a prune of volumes alone.
            await self._remove([holder for holder in holders if holder is not wanted])

    async def _create(self, name: str, volumes: Collection[str]) -> None:
        request = _build_request(volumes)
        try:
            await self._engine.create_container(name, request)
        except EngineError as error:
            if error.status != 404:
                raise
            archive = _idle_program.build_archive(platform.machine())
            query = {"fromSrc": "-", "repo": _IMAGE}
            await self._calls.call("POST", "/images/create", query, body=archive)
            await self._engine.create_container(name, request)

    async def _remove(self, holders: Sequence[Holder]) -> None:
        for holder in holders:
            await self._engine.remove_container(holder.name)

    async def _remove_images(self) -> None:
        with contextlib.suppress(EngineError):  # A prune has removed them, or will do so.
            for image in await self._engine.image_names(f"{_REPOSITORY}:"):
                await self._engine.remove_image(image)


def _list_held(holders: Sequence[Holder]) -> set[str]:
    return {volume for holder in holders for volume in holder.volumes}


def _name_holder(volumes: Collection[str]) -> str:
    """Return a name for this set.  It ends in digits, so that `--filter name=db` cannot match it."""
    checksum = zlib.crc32(" ".join(sorted(volumes)).encode())
    return f"{HOLDER_PREFIX}volumes-{checksum}"


def _build_request(volumes: Collection[str]) -> bytes:
    """Return the request that creates a holder.

    Each volume's place also has a tmpfs, which the engine mounts instead.  So the holder cannot read
    the data, keeps no pool busy, and starts even if a volume's files are out of reach.
    """
    targets = {name: f"/kept/{name}" for name in sorted(volumes)}
    options = {"Type": "volume", "ReadOnly": True, "VolumeOptions": {"NoCopy": True}}
    return msgspec.json.encode(
        {
            "Image": _IMAGE,
            "Entrypoint": [_idle_program.PATH],
            "User": _NOBODY,
            "StopSignal": "SIGKILL",
            "Labels": {HOLDER_LABEL: "volumes"},
            "HostConfig": {
                "Mounts": [
                    {**options, "Source": name, "Target": target}
                    for name, target in targets.items()
                ],
                "Tmpfs": dict.fromkeys(targets.values(), "ro"),
                "RestartPolicy": {"Name": "always"},
                "NetworkMode": "none",
                "LogConfig": {"Type": "none"},
                "Init": False,
                "ReadonlyRootfs": True,
                "CapDrop": ["ALL"],
            },
        }
    )
