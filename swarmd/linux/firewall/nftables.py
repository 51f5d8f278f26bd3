"""Runs nftables transactions in this process, through libnftables.

Starting `nft` costs four times as much, and a deployment writes a table for each container.  The
library does not promise thread safety, so one thread makes all calls.  It enters the container's
network namespace for each.

The kernel counts the transactions of each namespace.  If the count has not changed since our last
one, no other program has written there.  That check costs one netlink query.
"""

import contextlib
import ctypes
import os
import socket
from collections.abc import Iterable

from swarmd.linux.firewall.nft_batch import encode_batch
from swarmd.linux.firewall.nft_sockets import MOST_WATCHED, NftSockets, inode_of, inside
from swarmd.linux.networking.netlink import nft_counters, nft_generation, nft_socket, send_change

_LIBRARY = "libnftables.so.1"
#: Begins the first transaction in a container.  Its namespace may have the number of an earlier one.
_FIRST = "create table"
#: Namespaces that are remembered: those of containers that are gone among them.
_MOST = 10_000
#: Free descriptors below `MOST_WATCHED` that there have to be: other threads open files meanwhile.
_SPARE = 8


class CrowdedError(Exception):
    """Nothing was done: so many files are open that the library would end the whole process."""


class Nftables:
    """A binding of libnftables.  Raises OSError if it is not installed."""

    def __init__(self, sockets: NftSockets | None = None) -> None:
        self._nft = ctypes.CDLL(_LIBRARY)
        self._nft.nft_ctx_new.restype = ctypes.c_void_p
        self._nft.nft_ctx_new.argtypes = [ctypes.c_uint32]
        self._nft.nft_ctx_get_error_buffer.restype = ctypes.c_char_p
        self._nft.nft_run_cmd_from_buffer.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
        for name in ("nft_ctx_free", "nft_ctx_buffer_error", "nft_ctx_get_error_buffer"):
            getattr(self._nft, name).argtypes = [ctypes.c_void_p]
        #: namespace → the kernel's count when our last transaction had ended; None = not ours alone
        self._left: dict[int, int | None] = {}
        self._sockets = sockets or NftSockets()

    def run(self, text: str, namespace: int | None = None) -> None:
        """Run one transaction, in this network namespace or in the open `namespace`.

        Raises OSError with nft's message, and CrowdedError.  Blocks; call it in a dedicated thread.
        """
        if self._send_directly(text, namespace):
            return
        before = self._generation(namespace)
        with inside(namespace):
            self._run(text)
        after = self._generation(namespace)
        inode = inode_of(namespace)
        is_first = namespace is not None and text.startswith(_FIRST)
        is_ours = is_first or before == self._left.get(inode, before)
        # Another number: somebody else has written at the same time.
        self._remember(inode, after if is_ours and after - before <= 1 else None)

    def run_each(self, text: str, pids: Iterable[int], table: str) -> dict[int, dict[str, int]]:
        """As `Kernel.nft_each`; nowhere if the transaction needs the library.  Blocks."""
        batch = encode_batch(text)
        if batch is None:
            return {}

        def run(inode: int, kernel: socket.socket) -> dict[str, int]:
            self._send(batch, inode, kernel)
            return nft_counters(kernel, table) if table else {}

        return self._sockets.each(pids, run)

    def is_touched(self, namespace: int | None = None) -> bool:
        """Whether somebody else has written rules there since the last call.  Raises OSError."""
        inode = inode_of(namespace)
        known = self._left.get(inode)
        self._left[inode] = self._generation(namespace)
        return known != self._left[inode]

    def _generation(self, namespace: int | None) -> int:
        with self._sockets.of(namespace) as kernel:
            return nft_generation(kernel)

    def _send_directly(self, text: str, namespace: int | None) -> bool:
        """Run a transaction without the library.  False = nothing was changed."""
        batch = encode_batch(text)
        if batch is None:
            return False
        try:
            with self._sockets.of(namespace) as kernel:
                self._send(batch, inode_of(namespace), kernel)
        except OSError:
            return False  # The library explains the refusal, and can send larger batches.
        return True

    def _send(self, batch: bytes, inode: int, kernel: socket.socket) -> None:
        before = self._left[inode] if inode in self._left else nft_generation(kernel)
        send_change(kernel, batch)
        self._remember(inode, None if before is None else before + 1)

    def _remember(self, inode: int, generation: int | None) -> None:
        self._left.pop(inode, None)
        self._left[inode] = generation
        if len(self._left) > _MOST:
            del self._left[next(iter(self._left))]

    def _run(self, text: str) -> None:
        _demand_room()
        # Each with a context of its own: what it has cached of another namespace would be wrong.
        context = self._nft.nft_ctx_new(0)
        try:
            self._nft.nft_ctx_buffer_error(context)
            if self._nft.nft_run_cmd_from_buffer(context, text.encode()):
                words = self._nft.nft_ctx_get_error_buffer(context).decode(errors="replace")
                raise OSError(f"nft: {words.strip()}")
        finally:
            self._nft.nft_ctx_free(context)


def _demand_room() -> None:
    """Where the library gets no socket, or one that it cannot watch, it ends the whole process."""
    with contextlib.ExitStack() as held:
        probe = held.enter_context(nft_socket())
        for _ in range(_SPARE - 1):
            spare = os.dup(probe.fileno())
            held.callback(os.close, spare)
            if spare >= MOST_WATCHED:
                raise CrowdedError
