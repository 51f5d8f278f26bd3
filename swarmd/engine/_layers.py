"""Moves what a container has written outside its mounts to another container of the same image.

With both image stores, those files are one directory: the *upper* directory of the container's
overlay mount.  It also records deletions, owners and attributes.  Swapping the upper directories of
two stopped containers is atomic, and takes no time and no space.  Docker's API can only copy files,
and cannot delete any.

A note beside the heir's upper directory names the inode that it is about to get.  So after any crash,
the note tells whether the swap has happened.  The engine removes the note with the container.
"""

import asyncio
import os
import re
from pathlib import Path

import msgspec

from swarmd.engine import observe
from swarmd.engine.calls import EngineCalls
from swarmd.errors import ProgramError
from swarmd.linux import programs
from swarmd.linux.storage.exchange import exchange_paths
from swarmd.ports import Timestamp

_NOTE = "swarmd-inherits"
_UPPER_OPTION = re.compile(rb"upperdir=([^,\n]+)")
#: The sockets of an engine's own containerd, and of the host's.  An engine before 27 names neither.
_OWN_CONTAINERD = Path("/run/docker/containerd/containerd.sock")
_HOST_CONTAINERD = Path("/run/containerd/containerd.sock")


class _GraphDriver(msgspec.Struct, frozen=True, rename="pascal"):
    data: dict[str, str] | None = None


class _Container(msgspec.Struct, frozen=True, rename="pascal"):
    graph_driver: _GraphDriver | None = None


class _Namespaces(msgspec.Struct, frozen=True, rename="pascal"):
    containers: str = "moby"


class _Containerd(msgspec.Struct, frozen=True, rename="pascal"):
    address: str = ""
    namespaces: _Namespaces = _Namespaces()


class _Info(msgspec.Struct, frozen=True, rename="pascal"):
    driver: str = ""
    containerd: _Containerd | None = None


async def inherit_files(calls: EngineCalls, container_id: str, former_id: str) -> None:
    """Implement `Engine.inherit_files`."""
    upper, former_upper = await _locate_uppers(calls, container_id, former_id)
    await asyncio.to_thread(_swap, upper, former_upper)


async def find_inheritance_time(calls: EngineCalls, container_id: str) -> Timestamp:
    """Implement `Engine.find_inheritance_time`."""
    (upper,) = await _locate_uppers(calls, container_id)
    return await asyncio.to_thread(_read_note_time, upper)


async def _locate_uppers(calls: EngineCalls, *container_ids: str) -> list[Path]:
    """Return the containers' upper directories.  Only the classic store names them in the API."""
    uppers = [await _ask_engine(calls, container_id) for container_id in container_ids]
    if all(uppers):
        return list(map(Path, uppers))
    answer = await calls.call("GET", "/info")
    info = observe.decoded(answer, _Info)
    if observe.has_containerd_store(answer):
        uppers = [await _ask_containerd(info, container_id) for container_id in container_ids]
    if not all(uppers):
        raise ProgramError(f"the engine's storage driver is {info.driver}, and not an overlay")
    return list(map(Path, uppers))


async def _ask_engine(calls: EngineCalls, container_id: str) -> str:
    inspected = await calls.call("GET", f"/containers/{container_id}/json")
    driver = observe.decoded(inspected, _Container).graph_driver or _GraphDriver()
    return (driver.data or {}).get("UpperDir", "")


async def _ask_containerd(info: _Info, container_id: str) -> str:
    """Find the directory in the `mount` command that `ctr` prints for the container's snapshot."""
    containerd = info.containerd or _Containerd()
    address = containerd.address or await asyncio.to_thread(_find_containerd)
    argv = (
        *("ctr", "--address", address, "--namespace", containerd.namespaces.containers),
        *("snapshots", "--snapshotter", info.driver, "mounts", "/", container_id),
    )
    lines: list[bytes] = []
    ended = await programs.run(argv, stdout=lines.append)
    if ended.status:
        raise ProgramError(f"ctr failed: {ended.errors[-1] if ended.errors else ended.how}")
    option = _UPPER_OPTION.search(b"\n".join(lines))
    return os.fsdecode(option[1]) if option else ""


def _find_containerd() -> str:
    return str(_OWN_CONTAINERD if _OWN_CONTAINERD.exists() else _HOST_CONTAINERD)


def _swap(upper: Path, former_upper: Path) -> None:
    note = upper.with_name(_NOTE)
    note.write_text(str(former_upper.stat().st_ino))
    _sync(note, upper.parent)
    exchange_paths(former_upper, upper)
    _sync(upper.parent, former_upper.parent)


def _read_note_time(upper: Path) -> Timestamp:
    note = upper.with_name(_NOTE)
    has_inherited = note.exists() and note.read_text() == str(upper.stat().st_ino)
    return note.stat().st_mtime_ns if has_inherited else 0


def _sync(*paths: Path) -> None:
    for path in paths:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
