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
#: The first transaction in a container begins like this.  Its namespace may have the inode of an
#: earlier one.
_FIRST_TRANSACTION_PREFIX = "create table"
#: The limit on remembered namespaces, which include those of containers that are gone.
_MAX_NAMESPACES = 10_000
#: This many descriptors below `MOST_WATCHED` must be free, because other threads open files too.
_SPARE_DESCRIPTORS = 8


class CrowdedError(Exception):
    """Too many files are open for libnftables, so the transaction was not run.

    The library would end the process if its socket got a descriptor too high for `select`.
    """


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
        #: For each namespace, the kernel's count of transactions after our last one.  It is None if
        #: another program has written there too.
        self._generations: dict[int, int | None] = {}
        self._sockets = sockets or NftSockets()

    def run(self, text: str, namespace: int | None = None) -> None:
        """Run one transaction, in this network namespace or in the open `namespace`.

        Raises OSError with nft's message, and CrowdedError.  Blocks; call it in a dedicated thread.
        """
        if self._send_directly(text, namespace):
            return
        generation_before = self._read_generation(namespace)
        with inside(namespace):
            self._run(text)
        generation_after = self._read_generation(namespace)
        inode = inode_of(namespace)
        is_first = namespace is not None and text.startswith(_FIRST_TRANSACTION_PREFIX)
        is_ours = is_first or generation_before == self._generations.get(inode, generation_before)
        # If the count has risen by more than one, another program has written at the same time.
        is_only_writer = is_ours and generation_after - generation_before <= 1
        self._remember(inode, generation_after if is_only_writer else None)

    def run_each(self, text: str, pids: Iterable[int], table: str) -> dict[int, dict[str, int]]:
        """Implement `Kernel.nft_each`, but do nothing if the transaction needs the library.  Blocks."""
        batch = encode_batch(text)
        if batch is None:
            return {}

        def run(inode: int, kernel: socket.socket) -> dict[str, int]:
            self._send(batch, inode, kernel)
            return nft_counters(kernel, table) if table else {}

        return self._sockets.each(pids, run)

    def is_touched(self, namespace: int | None = None) -> bool:
        """Whether another program has written rules there since the last call.  Raises OSError."""
        inode = inode_of(namespace)
        last_generation = self._generations.get(inode)
        self._generations[inode] = self._read_generation(namespace)
        return last_generation != self._generations[inode]

    def _read_generation(self, namespace: int | None) -> int:
        with self._sockets.of(namespace) as kernel:
            return nft_generation(kernel)

    def _send_directly(self, text: str, namespace: int | None) -> bool:
        """Run a transaction without the library.  Return False if it was not applied."""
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
        before = self._generations[inode] if inode in self._generations else nft_generation(kernel)
        send_change(kernel, batch)
        self._remember(inode, None if before is None else before + 1)

    def _remember(self, inode: int, generation: int | None) -> None:
        self._generations.pop(inode, None)
        self._generations[inode] = generation
        if len(self._generations) > _MAX_NAMESPACES:
            del self._generations[next(iter(self._generations))]

    def _run(self, text: str) -> None:
        _check_free_descriptors()
        # Each transaction gets a new context, whose cache must not hold another namespace's state.
        context = self._nft.nft_ctx_new(0)
        try:
            self._nft.nft_ctx_buffer_error(context)
            if self._nft.nft_run_cmd_from_buffer(context, text.encode()):
                message = self._nft.nft_ctx_get_error_buffer(context).decode(errors="replace")
                raise OSError(f"nft: {message.strip()}")
        finally:
            self._nft.nft_ctx_free(context)


def _check_free_descriptors() -> None:
    """Raise unless the library can get a socket that it can watch, or it would end the process."""
    with contextlib.ExitStack() as opened:
        probe = opened.enter_context(nft_socket())
        for _ in range(_SPARE_DESCRIPTORS - 1):
            spare = os.dup(probe.fileno())
            opened.callback(os.close, spare)
            if spare >= MOST_WATCHED:
                raise CrowdedError
