"""Sockets to nftables in the network namespaces of the host and of containers.

Opening a socket in a container costs more than a small transaction.  Closing one blocks for about
10 ms, until the kernel has freed the rules that were last replaced there.  A socket therefore stays
open while it is in use, and is closed in another thread.  An open socket keeps its namespace and
the devices there alive, so all sockets are closed when a container ends.
"""

import contextlib
import ctypes
import fcntl
import os
import socket
import threading
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from select import select

from swarmd.linux.networking.netlink import nft_socket

_OWN_NAMESPACE = Path("/proc/self/ns/net")
_LIBC = ctypes.CDLL(None, use_errno=True)
_CLONE_NEWNET = 0x40000000
#: An unused socket is closed after one or two such periods.  The periodic checks of the rules use a
#: socket more often than that.
_LINGER_S = 6.0
#: The limit on unused sockets that stay open.
_MAX_IDLE_SOCKETS = 256
#: libnftables waits with select(), which accepts only descriptors below this (FD_SETSIZE).
MOST_WATCHED = 1024


class NftSockets:
    """Lends a socket for each namespace."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        #: The sockets used since the closing thread last woke, by their namespace's inode.
        self._recently_used: dict[int, socket.socket] = {}
        #: The sockets last used before that, which the thread closes when it wakes next.
        self._expiring: dict[int, socket.socket] = {}
        self._is_closer_running = False

    @contextlib.contextmanager
    def of(self, namespace: int | None) -> Iterator[socket.socket]:
        """Lend a socket in an open namespace, or in this thread's for None.  Raises OSError."""
        inode = inode_of(namespace)
        kernel = self._take(inode) or _open(namespace)
        is_kept = False
        try:
            yield kernel
            is_kept = self._keep(inode, kernel)
        finally:
            if not is_kept:  # After an error it may hold unread answers.
                kernel.close()

    def each[T](self, pids: Iterable[int], use: Callable[[int, socket.socket], T]) -> dict[int, T]:
        """Call `use` with the inode and a socket of each process's namespace, and return the results.

        The results omit processes that are gone, and those for which `use` raises OSError.
        """
        results = {}
        for pid in pids:
            kernel = None
            try:
                # No socket is kept under the inode of the host's namespace.
                inode = os.stat(f"/proc/{pid}/ns/net").st_ino  # noqa: PTH116 - twice as quick
                if (kernel := self._take(inode)) is None:
                    with namespace_of(pid) as namespace:
                        inode = inode_of(namespace)
                        kernel = _open(namespace)
                results[pid] = use(inode, kernel)
                if self._keep(inode, kernel):
                    kernel = None
            except OSError:
                continue
            finally:
                if kernel is not None:
                    kernel.close()
        return results

    def release(self) -> None:
        """Close all unused sockets now, in another thread."""
        with self._lock:
            idle = (*self._expiring.values(), *self._recently_used.values())
            self._expiring = {}
            self._recently_used = {}
        if idle:
            _in_background(partial(_close, idle))

    def _take(self, inode: int) -> socket.socket | None:
        with self._lock:
            return self._recently_used.pop(inode, None) or self._expiring.pop(inode, None)

    def _keep(self, inode: int, kernel: socket.socket) -> bool:
        with self._lock:
            idle_count = len(self._recently_used) + len(self._expiring)
            if inode in self._recently_used or idle_count >= _MAX_IDLE_SOCKETS:
                return False
            if not self._is_closer_running:
                _in_background(self._close_unused)
                self._is_closer_running = True
            self._recently_used[inode] = kernel
            return True

    def _close_unused(self) -> None:
        """Close the sockets that stay unused, and return when none is left."""
        while True:
            with self._lock:
                expired = self._expiring
                self._expiring = self._recently_used
                self._recently_used = {}
                has_more = bool(self._expiring)
                self._is_closer_running = has_more
            _close(expired.values())
            if not has_more:
                return
            select((), (), (), _LINGER_S)  # `time.sleep` fails under libfaketime


def _in_background(close: Callable[[], None]) -> None:
    threading.Thread(target=close, name="nftables-close", daemon=True).start()


def _close(sockets: Iterable[socket.socket]) -> None:
    for kernel in sockets:
        kernel.close()


def _open(namespace: int | None) -> socket.socket:
    """Open a socket, and move it to a high descriptor if possible: libnftables needs the low ones."""
    with inside(namespace):
        kernel = nft_socket()
    try:
        moved = fcntl.fcntl(kernel, fcntl.F_DUPFD_CLOEXEC, MOST_WATCHED)
    except OSError:
        return kernel
    with kernel:
        return socket.socket(kernel.family, kernel.type, kernel.proto, moved)


@contextlib.contextmanager
def namespace_of(pid: int) -> Iterator[int | None]:
    """Open the network namespace of a process.  Yield None for pid 0, which stands for the host.

    Raises ProcessLookupError as `check_elsewhere` does.
    """
    if not pid:
        yield None
        return
    try:
        namespace = os.open(f"/proc/{pid}/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError as error:
        raise ProcessLookupError(f"process {pid} is gone") from error
    try:
        if inode_of(namespace) == _OWN_NAMESPACE.stat().st_ino:
            raise ProcessLookupError(f"process {pid} is not in a container's network")
        yield namespace
    finally:
        os.close(namespace)


def check_elsewhere(pid: int) -> None:
    """Raise ProcessLookupError if a process is gone, or is in this network namespace.

    The pid of a process that has ended can be reused by a process on the host.  A container's table
    would then replace the host's.
    """
    try:
        inode = Path(f"/proc/{pid}/ns/net").stat().st_ino
    except FileNotFoundError as error:
        raise ProcessLookupError(f"process {pid} is gone") from error
    if inode == _OWN_NAMESPACE.stat().st_ino:
        raise ProcessLookupError(f"process {pid} is not in a container's network")


def inode_of(namespace: int | None) -> int:
    """Return the inode that identifies an open namespace while it exists, or 0 for None."""
    return 0 if namespace is None else os.fstat(namespace).st_ino


@contextlib.contextmanager
def inside(namespace: int | None) -> Iterator[None]:
    """Run the block with this thread in an open network namespace, or where it is for None."""
    if namespace is None:
        yield
        return
    own_namespace = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        _enter(namespace)
        try:
            yield
        finally:
            _enter(own_namespace)
    finally:
        os.close(own_namespace)


def _enter(namespace: int) -> None:
    if _LIBC.setns(namespace, _CLONE_NEWNET):
        number = ctypes.get_errno()
        raise OSError(number, f"network namespace not entered: {os.strerror(number)}")
