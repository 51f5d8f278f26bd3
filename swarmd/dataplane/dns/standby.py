"""A process that answers containers' queries while swarmd restarts or waits for its unlock key.

This process is called the *standby*.  The daemon keeps its resolver's names in a file in memory,
and starts this process when it stops.  After a crash of the daemon, systemd starts the standby
instead.  The next daemon begins with the same file, so it needs no leader to take over.  The
standby and the daemon can listen at the same time.

The process ends soon after another daemon has opened gossip's port.  It also ends when the swarm's
bridges are gone.
"""

import asyncio
import contextlib
import os
import socket
from pathlib import Path

import uvloop

from swarmd.dataplane.dns.server import Known, Resolver, own_addresses
from swarmd.dataplane.dns.sockets import Pair, bound_pair, serve
from swarmd.linux.background import detach, is_shutting_down, start_apart
from swarmd.model.networking.devices import BRIDGE_PREFIX, GOSSIP_PORT, RESOLVER_PORT
from swarmd.ports import Kernel
from swarmd.ports.resolver import Answer, Listening
from swarmd.wire.packed import unpack

#: The interval between checks for a new daemon, and the time to keep serving once one is seen.
_CHECK_INTERVAL_S = 1.0


class Standby:
    """The daemon's handle on the standby process.  `path` must not outlive a reboot."""

    def __init__(self, kernel: Kernel, path: Path) -> None:
        self._kernel = kernel
        self._path = path

    async def start(self, known: bytes) -> None:
        """Save the names and start the process.  Implements `StandbyResolver.start`."""
        if await is_shutting_down(self._kernel):  # The process would end together with the daemon.
            return
        self.save(known)
        description = "Names of the swarm's services while swarmd is stopped"
        await start_apart(
            self._kernel, "resolver", str(self._path), description=description, name="resolver"
        )

    def save(self, known: bytes) -> None:
        """Write the names atomically, or delete them if empty.  Implements `StandbyResolver.save`."""
        if not known:
            self._path.unlink(missing_ok=True)
            return
        draft = self._path.with_name(f"{self._path.name}.new")
        draft.unlink(missing_ok=True)
        with os.fdopen(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(known)
        draft.replace(self._path)

    def take(self) -> bytes:
        """Return the saved names and delete their file.  Implements `StandbyResolver.take`."""
        try:
            return self._path.read_bytes()
        except OSError:
            return b""
        finally:
            with contextlib.suppress(OSError):
                self._path.unlink()


def start(path: Path, *, is_after_crash: bool = False) -> None:
    """Listen, and go into the background.  Raises OSError."""
    gossip_sockets = _list_gossip_sockets()
    if gossip_sockets and is_after_crash:
        return  # The next daemon is already running.
    known = unpack(path.read_bytes(), Known)
    pairs = {address: bound_pair(address, RESOLVER_PORT) for address in own_addresses(known.plane)}
    detach()
    uvloop.run(_serve(known, pairs, gossip_sockets))


async def _serve(known: Known, pairs: dict[str, Pair], old_gossip_sockets: set[str]) -> None:
    async def listen(address: str, _port: int, answer: Answer) -> Listening:
        return await serve(pairs[address], answer)

    resolver = Resolver(lambda _: asyncio.sleep(0), listen=listen, servers=lambda: known.servers)
    resolver.resume(known)
    async with asyncio.TaskGroup() as group:
        running = group.create_task(resolver.run())
        is_needed = True
        while is_needed:
            has_new_daemon = not _list_gossip_sockets() <= old_gossip_sockets
            is_needed = not has_new_daemon and _has_bridges()
            await asyncio.sleep(_CHECK_INTERVAL_S)
        running.cancel()


def _list_gossip_sockets() -> set[str]:
    """Return the inodes of the UDP sockets that are bound to gossip's port."""
    tables = (path for name in ("udp", "udp6") if (path := Path("/proc/net", name)).exists())
    rows = (line.split() for path in tables for line in path.read_text().splitlines())
    # Column 1 is the local address, with the port in hexadecimal.  Column 9 is the inode.
    return {row[9] for row in rows if row[1].endswith(f":{GOSSIP_PORT:04X}")}


def _has_bridges() -> bool:
    return any(name.startswith(BRIDGE_PREFIX) for _, name in socket.if_nameindex())
