"""Starts keepalived, and talks to it through files in memory.

keepalived is the node's VRRP *router*.  The routers elect the node that holds the floating address,
by each node's *fitness*: how well the node can serve clients.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path

import msgspec

from swarmd.errors import ProgramError
from swarmd.keepalived import connections
from swarmd.keepalived.check import find_program, run_config_test
from swarmd.keepalived.config import CONFIG, FITNESS, RENEWED_AT, build_config, build_files
from swarmd.linux import programs
from swarmd.linux.background import STOPS_LAST, apart, runs_replaced_code
from swarmd.linux.memory_files import MountedFiles
from swarmd.linux.networking import arp
from swarmd.ports import Kernel, MemoryFile, Seconds
from swarmd.ports.vrrp import Fitness, VrrpConfig

_FOLDER = "keepalived"
_SAVED_CONFIG = "config.json"
#: This file exists while the address is retained, so that the next swarmd can end the retention.
_SAVED_ARP = "arp.json"
#: This file is missing if the unit of the running keepalived has a random name, so that
#: needrestart would restart it.
_HAS_NAMED_UNIT = "has-named-unit"
#: The parent starts the child again if that crashes.
_PARENT_PID = "parent.pid"
_CHILD_PID = "child.pid"
_POLL_INTERVAL_S: Seconds = 0.05
_START_TIMEOUT_S: Seconds = 10.0
_STOP_TIMEOUT_S: Seconds = 3.0
_PROGRAM_TIMEOUT_S: Seconds = 30.0


class Keepalived:
    """See `Vrrp`."""

    def __init__(self, kernel: Kernel, root: Path) -> None:
        self._kernel = kernel
        self._root = root
        self._files = MountedFiles(root)
        self._folder = self._files.path(_FOLDER)

    def close(self) -> None:
        """Leave keepalived running.  Blocks."""
        self._files.close()

    def may_run(self) -> bool:
        """See `Vrrp`."""
        return self._root.exists()

    def check_installed(self) -> None:
        """See `Vrrp`."""
        find_program()

    async def read_config(self) -> VrrpConfig | None:
        """See `Vrrp`."""
        if not await self._files.has(_FOLDER):
            return None
        return msgspec.json.decode(await self._files.read(_FOLDER, _SAVED_CONFIG), type=VrrpConfig)

    async def is_running(self) -> bool:
        """See `Vrrp`."""
        return await self._files.run(self._is_running)

    async def is_outdated(self) -> bool:
        """See `Vrrp`."""
        return await self._files.run(self._is_outdated)

    async def start(self, config: VrrpConfig) -> None:
        """See `Vrrp`."""
        command = self._build_command()
        texts = await self._build_files(config)
        files = [MemoryFile(name=name, data=text.encode()) for name, text in texts.items()]
        await self._files.write(_FOLDER, files)
        await self._launch(command)

    async def restart(self, config: VrrpConfig) -> None:
        """See `Vrrp`."""
        command = self._build_command()
        await self._end_processes()
        for name, text in (await self._build_files(config)).items():
            await self._files.run(partial(self._replace, name, text))
        await self._launch(command)

    def _build_command(self) -> list[str]:
        folder = self._folder
        pid_files = (f"--pid={folder}/{_PARENT_PID}", f"--vrrp_pid={folder}/{_CHILD_PID}")
        return [find_program(), "--vrrp", f"--use-file={folder}/{CONFIG}", *pid_files]

    async def _build_files(self, config: VrrpConfig) -> dict[str, str]:
        texts = build_files(config, self._folder, await self._files.run(_read_uptime_s))
        return texts | {_SAVED_CONFIG: msgspec.json.encode(config).decode(), _HAS_NAMED_UNIT: ""}

    async def _launch(self, command: Sequence[str]) -> None:
        # Test the configuration first, because keepalived would skip the lines that it does not
        # understand.
        await run_config_test(self._kernel, command, self._folder)
        unit_prefix = await apart(
            self._kernel, "Floating address of the swarm", STOPS_LAST, "keepalived"
        )
        await self._kernel.launch(*unit_prefix, *command, timeout_s=_START_TIMEOUT_S)
        for _ in range(round(_START_TIMEOUT_S / _POLL_INTERVAL_S)):
            if await self.is_running():
                return
            await asyncio.sleep(_POLL_INTERVAL_S)
        raise ProgramError("keepalived ended at once: see the system's log")

    async def reload(self, config: VrrpConfig) -> None:
        """See `Vrrp`."""
        await self._files.run(partial(self._reload, config))

    async def set_fitness(self, fitness: Fitness | None) -> None:
        """See `Vrrp`."""
        await self._files.run(partial(self._set_fitness, fitness))

    async def stop(self) -> None:
        """See `Vrrp`."""
        if config := await self.read_config():
            await self._end_processes()
            subnet = f"{config.address}/32"
            for link in await self._kernel.list_links():
                if link.name == config.interface and subnet in link.subnets:
                    await self._kernel.ip([f"address del {subnet} dev {link.name}"])
            await self.end_retention(config)
            await connections.stop_relay(self._kernel)
        await self._files.clear()

    async def _end_processes(self) -> None:
        """Terminate keepalived's processes, and kill them if they do not exit in time."""
        signal_both = partial(self._signal, (_PARENT_PID, _CHILD_PID))
        await self._files.run(partial(signal_both, signal.SIGTERM))
        for _ in range(round(_STOP_TIMEOUT_S / _POLL_INTERVAL_S)):
            # SIGCONT lets a stopped process handle the SIGTERM, and does nothing to a running one.
            is_any_left = await self._files.run(partial(signal_both, signal.SIGCONT))
            if not is_any_left:
                return
            await asyncio.sleep(_POLL_INTERVAL_S)
        await self._files.run(partial(signal_both, signal.SIGKILL))

    async def probe(self, interface: str, addresses: Collection[str]) -> Mapping[str, set[str]]:
        """See `Vrrp`."""
        return await arp.probe(interface, addresses)

    async def relay_connections(self, config: VrrpConfig, old_holder: str) -> None:
        """See `Vrrp`."""
        await connections.start_relay(self._kernel, config, old_holder)

    async def retain_address(self, config: VrrpConfig) -> None:
        """See `Vrrp`."""
        saved = await self._files.run(partial(self._save_arp_settings, config.interface))
        await connections.retain(self._kernel, config, saved)

    async def end_retention(self, config: VrrpConfig) -> None:
        """See `Vrrp`."""
        file = Path(self._folder, _SAVED_ARP)
        if await self._files.run(file.exists):
            saved = msgspec.json.decode(await self._files.run(file.read_bytes), type=dict[str, int])
            await connections.release(self._kernel, config, saved)
            await self._files.run(partial(file.unlink, missing_ok=True))

    async def reset_connections(self, address: str) -> None:
        """See `Vrrp`.  It has no effect in a kernel without `INET_DIAG_DESTROY`."""
        source = str(IPv4Address(address))
        await self._kernel.run("ss", "--kill", "-tn", "state", "established", "src", source)

    async def run_program(self, path: str, address: str) -> None:
        """See `Vrrp`."""
        try:
            async with asyncio.timeout(_PROGRAM_TIMEOUT_S):
                result = await programs.run([path, address])
        except TimeoutError:
            raise ProgramError(f"{path} took over {_PROGRAM_TIMEOUT_S:g} seconds") from None
        if result.status:  # its output may hold the provider's credentials
            raise ProgramError(f"{path} {result.how}: run it with the address there to see why")

    # ---- blocking calls, which run in the thread of `_files`

    def _find_pid(self, pid_file: str) -> int | None:
        """Return the pid in the file, or None unless that process is still our keepalived."""
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, ValueError):
            pid = int(Path(self._folder, pid_file).read_bytes())
            if f"={self._folder}/{CONFIG}".encode() in Path(f"/proc/{pid}/cmdline").read_bytes():
                return pid
        return None

    def _is_running(self) -> bool:
        """Return whether both processes exist, and neither is stopped by a signal (state T)."""
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            return all(
                pid and b"State:\tT" not in Path(f"/proc/{pid}/status").read_bytes()
                for pid in map(self._find_pid, (_PARENT_PID, _CHILD_PID))
            )
        return False

    def _is_outdated(self) -> bool:
        pid = self._find_pid(_PARENT_PID)
        is_named = Path(self._folder, _HAS_NAMED_UNIT).exists()
        return pid is not None and (not is_named or runs_replaced_code(pid))

    def _signal(self, pid_files: Collection[str], number: signal.Signals) -> bool:
        """Send a signal to the processes, and return whether any of them exists."""
        pids = [pid for pid_file in pid_files if (pid := self._find_pid(pid_file))]
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
        return bool(pids)

    def _reload(self, config: VrrpConfig) -> None:
        self._replace(CONFIG, build_config(config, self._folder))
        self._signal([_PARENT_PID], signal.SIGHUP)
        self._replace(_SAVED_CONFIG, msgspec.json.encode(config).decode())

    def _set_fitness(self, fitness: Fitness | None) -> None:
        self._replace(RENEWED_AT, f"{_read_uptime_s()}\n")
        if fitness is not None:
            self._replace(FITNESS, f"{fitness}\n")

    def _save_arp_settings(self, interface: str) -> dict[str, int]:
        settings = connections.read_arp_settings(interface)
        self._replace(_SAVED_ARP, msgspec.json.encode(settings).decode())
        return settings

    def _replace(self, name: str, text: str) -> None:
        """Replace a file atomically, because keepalived may read it at any moment."""
        draft = Path(self._folder, f".{name}")
        draft.write_text(text, encoding="utf-8")
        draft.replace(draft.with_name(name))


def _read_uptime_s() -> int:
    whole_seconds, _, _ = Path("/proc/uptime").read_bytes().partition(b".")
    return int(whole_seconds)
