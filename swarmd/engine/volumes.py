"""Parses what the engine says of volumes."""

from collections import defaultdict

import msgspec

from swarmd.engine.observe import decoded
from swarmd.ports import Volume


class _Usage(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    #: -1 for a volume that is not on the engine's disk
    size: int = -1


class _Volume(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    name: str
    driver: str = ""
    options: dict[str, str] | None = None
    labels: dict[str, str] | None = None
    mountpoint: str = ""
    usage_data: _Usage | None = None


class _Volumes(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    volumes: list[_Volume] | None = None


class _Mount(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    #: of a volume
    name: str = ""


class _Container(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    id: str
    names: list[str] | None = None
    state: str = ""
    mounts: list[_Mount] | None = None


def inspected(data: bytes) -> Volume:
    """Parse the response of `GET /volumes/{name}`."""
    seen = decoded(data, _Volume)
    return Volume(
        name=seen.name, driver=seen.driver, options=seen.options or {}, path=seen.mountpoint
    )


def listed(volumes: bytes, containers: bytes) -> list[Volume]:
    """Join the responses of `GET /volumes` and `GET /containers/json`."""
    running: defaultdict[str, list[str]] = defaultdict(list)
    stopped: defaultdict[str, list[str]] = defaultdict(list)
    for container in decoded(containers, list[_Container]):
        # Its other names are those of links, with a second slash.
        name = min(container.names or [container.id], key=lambda one: one.count("/"))
        users = running if container.state in ("running", "paused", "restarting") else stopped
        for mount in container.mounts or ():
            users[mount.name].append(name.removeprefix("/"))
    return [
        Volume(
            name=seen.name,
            driver=seen.driver,
            options=dict.fromkeys(seen.options or (), ""),
            labels=seen.labels or {},
            path=seen.mountpoint,
            running=tuple(running[seen.name]),
            stopped=tuple(stopped[seen.name]),
        )
        for seen in decoded(volumes, _Volumes).volumes or ()
    ]


def sizes(data: bytes) -> dict[str, int]:
    """Parse the response of `GET /system/df`."""
    return {
        seen.name: seen.usage_data.size
        for seen in decoded(data, _Volumes).volumes or ()
        if seen.usage_data and seen.usage_data.size >= 0
    }
