"""Sends commands to one running HAProxy, which is a master process and its worker.

Each table of routes gets such a pair of processes, called a *generation*.  A *slot* is one `server`
entry of a backend, which a command can point to a task.
"""

import asyncio
import contextlib
import os
import re
import signal
from collections.abc import Collection, Mapping, Sequence

from swarmd.errors import ProgramError
from swarmd.lib.printable import one_line
from swarmd.linux.background import runs_replaced_code
from swarmd.ports import Seconds
from swarmd.ports.proxy import (
    Counts,
    Sample,
    Servers,
    Serving,
    Targets,
)
from swarmd.routes.haproxy import config, health
from swarmd.routes.haproxy.clients import TRUSTED_FILE
from swarmd.routes.haproxy.slots import Slots
from swarmd.routes.haproxy.traffic import TrafficReader
from swarmd.routes.haproxy.watchdog import Silence, kill_processes, read_activity

MASTER_SOCKET = "master.sock"
ANSWER_TIMEOUT_S: Seconds = 5.0
RETRY_INTERVAL_S: Seconds = 0.02
_CHECK_TIMEOUT_S: Seconds = 0.5
#: The most commands that are sent in one line, which must fit into HAProxy's buffer.
BATCH = 50
_FRONTEND_IS_OPEN = re.compile(rf"(?m)^{config.FRONTEND},FRONTEND,.*,(OPEN|FULL),")
#: What `set server` answers if it succeeds.
_SUCCESS = re.compile(r"|(IP|port) changed from .*|no need to change .*|nothing changed.*")


class Generation:
    """The processes of one table, which have their files in `folder`."""

    def __init__(self, folder: str, serving: Serving) -> None:
        self.folder = folder
        self.serving = serving
        self._config_path = f"{folder}/{config.CONFIG}"
        #: None until the slots have been read from the worker.
        self.slots: Slots | None = None
        #: The counters as last read, by backend.
        self.counts: dict[str, Counts] = {}
        self.traffic = TrafficReader(self.ask)
        #: When the worker stopped accepting connections, or None while it accepts them.
        self.left_at: Seconds | None = None
        #: True once the worker was told to end.  It then takes no commands.
        self.is_ending = False
        #: True while HAProxy still reads its files.  It takes no commands until it has read them.
        self.is_starting = False
        self.has_health_checks = False
        #: Whether the worker's health check was last set to fail, or None if that is unknown.
        self._is_draining: bool | None = None
        self._pid = ""
        #: The trusted networks that the worker was last given.
        self._trusted: tuple[str, ...] | None = None
        #: Tracks a worker that has stopped answering commands.  It is None while the worker
        #: answers.
        self._silence: Silence | None = None

    async def ask(self, commands: Sequence[str]) -> str:
        """Send commands to the worker, and return its answers.

        Raises OSError, which is ConnectionRefusedError if the worker has ended.

        The master's socket is the last resort.  The master leaks one of its ten connections if an
        answer is large or late (HAProxy's issues 3070 and 3351), and then stays silent although the
        worker is healthy.
        """
        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            try:
                return await self._send(config.WORKER_SOCKET, commands)
            except ConnectionRefusedError:  # a worker closes its socket when it is told to end
                return await self._send(MASTER_SOCKET, [f"@1 {command}" for command in commands])

    async def _send(self, socket_name: str, commands: Sequence[str]) -> str:
        try:
            reader, writer = await asyncio.open_unix_connection(f"{self.folder}/{socket_name}")
        except FileNotFoundError as error:
            raise ConnectionRefusedError("HAProxy does not run") from error
        with contextlib.closing(writer):
            writer.write("; ".join(commands).encode() + b"\n")
            if socket_name == MASTER_SOCKET:  # the worker closes after one line
                writer.write_eof()
            return (await reader.read()).decode(errors="replace")

    async def about(self) -> Mapping[str, str] | None:
        """Return the worker's `show info`, or None if the worker has ended.

        Raises OSError.  This also refreshes what is known about the process, such as its pid.
        """
        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            while True:
                try:
                    answer = await self.ask(
                        [f"show stat {config.FRONTEND} 1 -1", "show info", health.STATS_COMMAND]
                    )
                except ConnectionRefusedError:
                    return None
                except ConnectionError:
                    answer = ""
                info = dict(re.findall(r"(?m)^(\w+): (.*)$", answer))
                if "Pid" in info:
                    self._silence = None
                    if self._pid != info["Pid"]:
                        self._adopt_worker(info["Pid"])
                    self.has_health_checks = health.has_checks(answer)
                    if self.left_at is None and not _FRONTEND_IS_OPEN.search(answer):
                        self.left_at = asyncio.get_running_loop().time()
                    self.is_ending = self.is_ending or info.get("Stopping") == "1"
                    return info
                await asyncio.sleep(RETRY_INTERVAL_S)  # the master is starting, or ending

    def _adopt_worker(self, pid: str) -> None:
        """Forget what was known of the previous worker, if there was one.

        If the systemd unit is restarted, the new worker reads the original files, and so lacks all
        changes that commands have made since.
        """
        if self._pid:
            self.traffic = TrafficReader(self.ask)
        self._pid = pid
        self.slots = None
        self.counts = {}
        self._is_draining = None
        self._trusted = None

    async def kill_if_hung(self) -> bool:
        """Kill this generation if it hangs, and return whether it was killed."""
        if silence := self._silence:  # Measure first: a command may wake the master.
            silence.record(await asyncio.to_thread(read_activity, self._config_path))
        with contextlib.suppress(OSError):
            async with asyncio.timeout(_CHECK_TIMEOUT_S):
                await self.about()
            return False
        self._silence = self._silence or Silence()
        if not self._silence.is_hung:
            return False
        self._silence = None
        return await self.kill()

    async def kill(self) -> bool:
        """Kill this generation's processes.  Return False if none runs.

        Call it before forgetting a generation.  A master that hangs before it has opened its
        socket seems to have ended with its worker.
        """
        return await asyncio.to_thread(kill_processes, self._config_path)

    async def is_outdated(self) -> bool:
        """Return whether an update has replaced HAProxy or its libraries.  Call `about` first."""
        return await asyncio.to_thread(runs_replaced_code, int(self._pid))

    @property
    def is_stalled(self) -> bool:
        """As `Proxy.is_stalled`."""
        return self._silence is not None and self._silence.is_stalled

    async def update_health(self, *, is_draining: bool | None) -> None:
        """Set the answer of the health path.  None leaves the answer as it is."""
        if is_draining is not None and is_draining != self._is_draining:
            entry = health.build_entry(is_draining=is_draining)
            await self.ask([f"set map {self.folder}/{health.STATE_MAP} {entry}"])
            self._is_draining = is_draining

    async def leave(self) -> None:
        """Have the worker accept no more connections, and close each after its next answer."""
        if self.left_at is None:
            with contextlib.suppress(ConnectionError):
                await self.ask([f"shutdown frontend {config.FRONTEND}"])
            await self.about()

    def end(self, how: signal.Signals) -> None:
        """Send a signal to the worker.

        SIGUSR1 lets the worker wait for its last connection.  Call `about` just before this method,
        so that the pid is current.
        """
        self.is_ending = True
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(self._pid), how)

    async def trust(self, networks: tuple[str, ...] | None) -> None:
        """Replace the trusted networks in one step."""
        if networks is None or networks == self._trusted:
            return
        file = f"{self.folder}/{TRUSTED_FILE}"
        self._trusted = None
        answer = await self.ask([f"prepare acl {file}"])
        if match := re.match(r"New version created: (\d+)", answer):
            commands = [f"add acl @{match[1]} {file} {network}" for network in networks]
            await self._change([*commands, f"commit acl @{match[1]} {file}"], "its trusted proxies")
        elif not answer.startswith("Unknown ACL"):  # without that ACL, no proxy is trusted
            raise ProgramError(f"HAProxy did not change its trusted proxies: {one_line(answer)}")
        self._trusted = networks

    async def _change(self, commands: Sequence[str], what: str) -> None:
        for first in range(0, len(commands), BATCH):
            for line in (await self.ask(commands[first : first + BATCH])).splitlines():
                if not _SUCCESS.fullmatch(line):
                    raise ProgramError(f"HAProxy did not change {what}: {one_line(line)}")

    async def follow(self, servers: Servers, targets: Mapping[str, Targets]) -> bool:
        """Point the slots to `servers`, and return whether every task has got a slot."""
        slots = self.slots
        self.slots = None  # If a command fails, the next call reads the slots from the worker.
        may_be_new = slots is None
        if slots is None:
            state = await self.ask(["show servers state"])
            if not state.startswith("1\n"):
                raise ProgramError(f"HAProxy did not list its servers: {one_line(state[:200])}")
            slots = Slots(state, self.folder)
        await self._change(slots.follow(servers, targets), "a server")
        if may_be_new:
            # A process whose configuration lacks this command only prints its help, which is harmless.
            await self.ask([config.BEGIN_COMMAND])
        self.slots = slots
        return slots.has_room

    async def samples(self, services: Collection[str]) -> list[Sample]:
        """As `Proxy.samples`.  The list is empty while the slots change."""
        samples: list[Sample] = []
        if (slots := self.slots) is None:
            return samples
        for name in slots.timed(services):
            answer = await self.ask([f"show stat {name} 4 -1", f"show table {name}"])
            samples += slots.samples(name, answer)
        return samples
