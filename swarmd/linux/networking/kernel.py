"""Implements the `Kernel` interface with netlink, libnftables, `ip`, `bridge` and `iptables`.

A child process costs about 20 ms, so netlink is used to read links, routes, and neighbour and
forwarding entries, and to write what a task's start or end changes.  Everything else runs in child
processes.  Only a few run at once, each has a timeout, and each is killed when the call that waits
for it is cancelled.
"""

import asyncio
import contextlib
import resource
import signal
import socket
import subprocess
import threading
import weakref
from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing
from functools import partial
from pathlib import Path

from swarmd.linux.firewall.nft_sockets import NftSockets, check_elsewhere, inside, namespace_of
from swarmd.linux.firewall.nftables import CrowdedError, Nftables
from swarmd.linux.networking import listings
from swarmd.linux.networking._resets import destroy_sockets, reset_clients
from swarmd.linux.networking.conntrack import forget_closed, forget_udp_flows, keep_half_closed
from swarmd.linux.networking.netlink import (
    ChainName,
    hairpin_modes,
    links_gone,
    nft_counter,
    nft_counters,
    rules_touched,
)
from swarmd.linux.networking.port_users import port_users
from swarmd.linux.networking.rtnetlink import parse_lines, send_requests
from swarmd.linux.thread import CallThread
from swarmd.ports import Entry, Link, PortUser, Route, RoutingRule, Seconds, UdpFlow
from swarmd.ports.kernel import NoSpareFileError

#: The timeout of a command.  Even a table of thousands of rules takes only a tenth of a second.
_COMMAND_TIMEOUT_S = 30.0
#: The limit on commands that run at once.  More would only slow each other and the daemon.
_MAX_PROCESSES = 4
#: IP_FREEBIND (linux/in.h) lets a socket of either family bind an address that the host lacks.
_FREEBIND = 15


class LinuxKernel:
    """Implements `ports.Kernel` in the network namespace that the daemon runs in."""

    def __init__(self, *, command_s: Seconds = _COMMAND_TIMEOUT_S) -> None:
        self._command_s = command_s
        self._process_semaphore = asyncio.Semaphore(_MAX_PROCESSES)
        self._threads = ThreadPoolExecutor(_MAX_PROCESSES, thread_name_prefix="kernel")
        # Cancelled calls are skipped, because a caller that gave up reads the kernel again, and a
        # late write would undo its repair.
        self._nft_thread = CallThread("nftables", skips_cancelled=True)
        self._link_thread = CallThread("rtnetlink", skips_cancelled=True)
        # A long listing must not delay the entries of a task that starts.
        self._list_thread = CallThread("listings", skips_cancelled=True)
        self._conntrack_thread = CallThread("conntrack", skips_cancelled=True)
        #: The backends that wait for the next `forget_closed` to run.
        self._backends_to_forget: set[str] = set()
        self._forget_lock = asyncio.Lock()
        for thread in (
            self._nft_thread,
            self._link_thread,
            self._list_thread,
            self._conntrack_thread,
        ):
            weakref.finalize(self, thread.stop)
        self._sockets = NftSockets()
        #: The library, or None if it is not installed.  The `nft` program is used then.
        self._nftables: Nftables | None = None
        with contextlib.suppress(OSError):
            self._nftables = Nftables(self._sockets)

    async def nft(self, text: str, *, pid: int = 0) -> None:
        """Run `text` as one atomic transaction.  Raises ProcessLookupError if the process is gone."""
        if self._nftables is None:
            await self._run_nft_process(text, pid)
            return
        try:
            async with asyncio.timeout(self._command_s):
                await self._nft_thread.run(partial(_transact, self._nftables, text, pid))
        except CrowdedError:
            await self._run_nft_process(text, pid)

    async def nft_each(
        self, text: str, pids: Sequence[int], table: str = ""
    ) -> Mapping[int, Mapping[str, int]]:
        """Implement `Kernel.nft_each` for the transactions that need no library (`nft_batch`)."""
        if self._nftables is None:
            return {}
        async with asyncio.timeout(self._command_s):
            return await self._nft_thread.run(partial(self._nftables.run_each, text, pids, table))

    def release_namespaces(self) -> None:
        """See `Kernel.release_namespaces`."""
        self._sockets.release()

    async def touched(self, pids: Collection[int]) -> Collection[int]:
        """Return the pids in whose namespaces another program has changed rules.

        Without libnftables, the result is always empty.
        """
        if self._nftables is None or not pids:
            return ()
        return await self._nft_thread.run(partial(_list_touched, self._nftables, tuple(pids)))

    async def counters(self, table: str) -> Mapping[str, int]:
        """Implement `Kernel.counters` by nfnetlink, without a child process."""
        host_pid = 0
        counters_by_pid = await self.container_counters(table, [host_pid])
        return counters_by_pid[host_pid]

    async def counter(self, table: str, name: str) -> int | None:
        """See `Kernel.counter`."""
        return await self._nft_thread.run(partial(_read_counter, self._sockets, table, name))

    async def container_counters(
        self, table: str, pids: Collection[int]
    ) -> Mapping[int, Mapping[str, int]]:
        """See `Kernel.container_counters`."""
        # Use the thread that writes rules, so that none of our transactions interrupts the listing.
        return await self._nft_thread.run(
            partial(_read_counters, self._sockets, table, tuple(pids))
        )

    async def _run_nft_process(self, text: str, pid: int) -> None:
        if not pid:
            await self._run_checked("nft", "-f", "-", text=text)
            return
        check_elsewhere(pid)
        try:
            await self._run_checked(
                "nsenter", "-t", str(pid), "-n", "--", "nft", "-f", "-", text=text
            )
        except OSError:
            check_elsewhere(pid)  # If the process has ended since, report that instead.
            raise

    async def ip(self, lines: Sequence[str]) -> None:
        """Run all lines as one `ip` batch, in order.  The OSError names a line that failed."""
        await self._run_batch("ip", lines)

    async def bridge(self, lines: Sequence[str]) -> None:
        """Run all lines as one `bridge` batch, in order.  The OSError names a line that failed."""
        await self._run_batch("bridge", lines)

    async def entries(self, neighbours: Sequence[str], forwarding: Sequence[str]) -> None:
        """Implement `Kernel.entries` in one call to the thread, which costs more than a few entries."""
        neighbour_requests = parse_lines("ip", neighbours)
        forwarding_requests = parse_lines("bridge", forwarding)
        if neighbour_requests and forwarding_requests:
            await self._by_rtnetlink(
                partial(send_requests, [*neighbour_requests, *forwarding_requests])
            )
        else:
            await self.ip(neighbours)
            await self.bridge(forwarding)

    async def list_links(self, *, pid: int = 0) -> Sequence[Link]:
        """See `Kernel.list_links`."""
        return await self._run_listing(listings.links, pid)

    async def list_routes(self, *, pid: int = 0, is_ipv6: bool = False) -> Sequence[Route]:
        """See `Kernel.list_routes`."""
        return await self._run_listing(partial(listings.routes, is_ipv6=is_ipv6), pid)

    async def has_route_to(self, address: str) -> bool:
        """See `Kernel.has_route_to`."""
        return await self._run_listing(partial(listings.has_route_to, address))

    async def list_rules(self, *, is_ipv6: bool = False) -> Sequence[RoutingRule]:
        """See `Kernel.list_rules`."""
        return await self._run_listing(partial(listings.rules, is_ipv6=is_ipv6))

    async def list_neighbours(self) -> Sequence[Entry]:
        """See `Kernel.list_neighbours`."""
        return await self._run_listing(listings.neighbours)

    async def list_forwarding(self) -> Sequence[Entry]:
        """See `Kernel.list_forwarding`."""
        return await self._run_listing(listings.forwarding)

    async def port_users(self, protocol: str, port: int) -> Sequence[PortUser]:
        """See `Kernel.port_users`."""
        return await self._run_listing(partial(port_users, protocol, port))

    async def hairpin_modes(self, bridge: str) -> Mapping[str, bool]:
        """Implement `Kernel.hairpin_modes` by rtnetlink, without a child process."""
        return await self._by_rtnetlink(partial(hairpin_modes, bridge))

    async def forget_closed(self, backends: Collection[str]) -> None:
        """Implement `Kernel.forget_closed` by ctnetlink.  Calls that wait for their turn are merged."""
        self._backends_to_forget.update(backends)
        async with self._forget_lock:
            waiting = self._backends_to_forget
            self._backends_to_forget = set()
            if waiting:
                await self._conntrack_thread.run(partial(forget_closed, waiting))

    async def forget_udp_flows(
        self,
        is_stale: Callable[[UdpFlow], bool],
        ports: Collection[int] = (),
        *,
        is_ipv6: bool = False,
        pid: int = 0,
    ) -> None:
        """Implement `Kernel.forget_udp_flows` by ctnetlink."""
        forget = partial(forget_udp_flows, is_stale, ports, is_ipv6=is_ipv6)
        await self._conntrack_thread.run(partial(_call_in, pid, forget))

    async def reset_connections(
        self,
        own: Collection[str],
        peers: Collection[str],
        vips: Collection[str] = (),
        *,
        pid: int = 0,
    ) -> None:
        """Implement `Kernel.reset_connections` by sock_diag."""
        destroy = partial(destroy_sockets, own, peers, vips)
        await self._conntrack_thread.run(partial(_call_in, pid, destroy))

    async def reset_clients(self, backends: Collection[str]) -> None:
        """Implement `Kernel.reset_clients` by ctnetlink and a raw socket."""
        await self._conntrack_thread.run(partial(reset_clients, backends))

    async def output(self, *argv: str) -> str:
        """Run a command and return its output.  Raises OSError with its message if it fails."""
        return await self._run_checked(*argv)

    async def launch(self, *argv: str, timeout_s: float) -> None:
        """Run a command with its own timeout.  Raises OSError with its message if it fails."""
        await self._run_checked(*argv, timeout_s=timeout_s)

    async def feed(self, text: str, *argv: str) -> str:
        """Like `output`, with `text` as the command's standard input."""
        return await self._run_checked(*argv, text=text)

    async def run(self, *argv: str) -> int:
        """Run a command and return its exit status.  Raises OSError if the program is missing."""
        status, _, _ = await self._run_process(argv, "")
        return status

    async def sysctl(self, name: str, value: str) -> None:
        """Write a setting such as `net/ipv4/conf/swb4096/rp_filter`, if this kernel has it."""
        await self._by_rtnetlink(partial(_write_setting, Path("/proc/sys", name), value))

    async def keep_half_closed(self, *, pid: int = 0) -> None:
        """See `Kernel.keep_half_closed`."""
        await self._nft_thread.run(partial(_call_in, pid, keep_half_closed))

    def hold_port(self, protocol: str, port: int, address: str) -> socket.socket:
        """Reserve a port by binding it.  A TCP socket does not listen, so connections are refused.

        The upper half of the process's file descriptors is left for its other work.
        """
        bound = _bind_socket(protocol, port, address)
        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        # The kernel gives out the lowest free number.
        if bound.fileno() >= limit // 2:
            bound.close()
            raise NoSpareFileError(f"half of the {limit} file descriptors are in use")
        return bound

    def is_port_served(self, protocol: str, port: int, address: str) -> bool:
        """Whether a program has bound the port.  Connections in TIME_WAIT do not count."""
        try:
            _bind_socket(protocol, port, address, socket.SO_REUSEADDR).close()
        except OSError:
            return True
        return False

    def has_ipv6(self) -> bool:
        """Whether IPv6 is enabled; `net.ipv6.conf.all.disable_ipv6` may have turned it off."""
        # Read unbuffered, or the kernel would format a line for each container's interface.
        try:
            with Path("/proc/net/if_inet6").open("rb", buffering=0) as addresses:
                return bool(addresses.read(1))
        except FileNotFoundError:
            return False

    async def links_gone(self) -> AsyncGenerator[str]:
        """Implement `Kernel.links_gone` by rtnetlink, without a child process."""
        async with aclosing(links_gone()) as names:
            async for name in names:
                yield name

    async def rules_touched(self) -> AsyncGenerator[ChainName]:
        """Implement `Kernel.rules_touched` by nfnetlink, without a child process."""
        async with aclosing(rules_touched()) as chains:
            async for chain in chains:
                yield chain

    async def _run_batch(self, tool: str, lines: Sequence[str]) -> None:
        invalid = [line for line in lines if not _is_one_command(line)]
        valid = [line for line in lines if line not in invalid] if invalid else lines
        if requests := parse_lines(tool, valid):
            await self._by_rtnetlink(partial(send_requests, requests))
        elif valid:
            await self._run_checked(tool, "-force", "-batch", "-", text="\n".join(valid) + "\n")
        if invalid:
            raise OSError(f"{tool}: not run, as it is not one line: {invalid[0]!r}")

    async def _run_listing[T](self, listing: Callable[[], T], pid: int = 0) -> T:
        return await self._by_rtnetlink(partial(_call_in, pid, listing), self._list_thread)

    async def _by_rtnetlink[T](self, call: Callable[[], T], thread: CallThread | None = None) -> T:
        """Run a call in a thread, because the kernel's lock on all links may be held for long."""
        try:
            async with asyncio.timeout(self._command_s):
                return await (thread or self._link_thread).run(call)
        except TimeoutError as error:
            raise TimeoutError(f"rtnetlink: timed out after {self._command_s} s") from error

    async def _run_checked(self, *argv: str, text: str = "", timeout_s: float | None = None) -> str:
        status, output, error_output = await self._run_process(argv, text, timeout_s)
        if status:
            raise OSError(f"{' '.join(argv)}: {error_output.strip() or f'status {status}'}")
        return output

    async def _run_process(
        self, argv: Sequence[str], text: str, timeout_s: float | None = None
    ) -> tuple[int, str, str]:
        """Run a command, and return its exit status, output and error output.

        Raises TimeoutError, which is an OSError, if the command takes too long.
        """
        command = _Command(argv, text)
        timeout_s = timeout_s or self._command_s
        async with self._process_semaphore:
            running = asyncio.get_running_loop().run_in_executor(self._threads, command.run)
            try:
                async with asyncio.timeout(timeout_s):
                    return await asyncio.shield(running)
            except TimeoutError as error:
                raise TimeoutError(f"{' '.join(argv)}: timed out after {timeout_s} s") from error
            finally:
                if not running.done():
                    command.kill()
                    await asyncio.wait([running])


def _bind_socket(protocol: str, port: int, address: str, *options: int) -> socket.socket:
    """Return a socket that is bound to the port.  Raises OSError if the port is in use."""
    kind = socket.SOCK_DGRAM if protocol == "udp" else socket.SOCK_STREAM
    is_ipv6 = ":" in address
    bound = socket.socket(socket.AF_INET6 if is_ipv6 else socket.AF_INET, kind)
    try:
        if is_ipv6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        for option in options:
            bound.setsockopt(socket.SOL_SOCKET, option, 1)
        bound.setsockopt(socket.IPPROTO_IP, _FREEBIND, 1)
        bound.bind((address, port))
    except OSError:
        bound.close()
        raise
    return bound


class _Command:
    """One command in a thread of its own, which its caller may end.

    Both of asyncio's loops lose a child whose start is cancelled, and uvloop raises a RuntimeError
    when a command ends before it has read its input; `subprocess` has neither weakness, and it does
    not copy the daemon's page tables to start a child.
    """

    def __init__(self, argv: Sequence[str], text: str) -> None:
        self._argv = argv
        self._text = text
        self._lock = threading.Lock()
        self._is_wanted = True
        self._process: subprocess.Popen[str] | None = None

    def run(self) -> tuple[int, str, str]:
        """Run the command, and return its exit status, output and error output.  Blocks."""
        with self._lock:
            if not self._is_wanted:
                return -signal.SIGKILL, "", ""
            self._process = self._start()
        output, error_output = self._process.communicate(self._text)
        return self._process.returncode, output, error_output

    def _start(self) -> subprocess.Popen[str]:
        pipe = subprocess.PIPE
        try:
            return subprocess.Popen(
                self._argv, stdin=pipe, stdout=pipe, stderr=pipe, text=True, errors="replace"
            )
        except FileNotFoundError as error:
            raise FileNotFoundError(f"{self._argv[0]} is not installed") from error

    def kill(self) -> None:
        """Kill the command, or keep it from starting."""
        with self._lock:
            self._is_wanted = False
            if self._process is not None:
                self._process.kill()


def _is_one_command(line: str) -> bool:
    """Whether a batch reads `line` as one command: a backslash at its end would join the next."""
    return "\n" not in line and not line.endswith("\\")


def _call_in[T](pid: int, call: Callable[[], T]) -> T:
    with namespace_of(pid) as namespace, inside(namespace):
        return call()


def _transact(nftables: Nftables, text: str, pid: int) -> None:
    with namespace_of(pid) as namespace:
        nftables.run(text, namespace)


def _list_touched(nftables: Nftables, pids: Collection[int]) -> list[int]:
    """Return the pids whose rules another program has changed.  Blocks for under 0.1 ms each."""
    touched_pids = []
    for pid in pids:
        with contextlib.suppress(ProcessLookupError), namespace_of(pid) as namespace:
            if nftables.is_touched(namespace):
                touched_pids.append(pid)
    return touched_pids


def _read_counter(sockets: NftSockets, table: str, name: str) -> int | None:
    with sockets.of(None) as kernel:
        return nft_counter(kernel, table, name)


def _read_counters(
    sockets: NftSockets, table: str, pids: Collection[int]
) -> dict[int, dict[str, int]]:
    counters = {}
    for pid in pids:
        with (
            contextlib.suppress(ProcessLookupError),
            namespace_of(pid) as namespace,
            sockets.of(namespace) as kernel,
        ):
            counters[pid] = nft_counters(kernel, table)
    return counters


def _write_setting(path: Path, value: str) -> None:
    """Write a setting.  This can block, because some, such as forwarding, need rtnetlink's lock."""
    with contextlib.suppress(FileNotFoundError):
        path.write_text(value)
