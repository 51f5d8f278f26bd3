"""Talks to one running HAProxy: a master and its worker."""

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
#: Commands in one line, which must fit into HAProxy's buffer.
BATCH = 50
_OPEN = re.compile(rf"(?m)^{config.FRONTEND},FRONTEND,.*,(OPEN|FULL),")
#: What `set server` answers if it succeeds.
_SUCCESS = re.compile(r"|(IP|port) changed from .*|no need to change .*|nothing changed.*")


class Generation:
    """The processes of one table, which have their files in `folder`."""

    def __init__(self, folder: str, serving: Serving) -> None:
        self.folder = folder
        self.serving = serving
        self._config_path = f"{folder}/{config.CONFIG}"
        #: None until they have been read
        self.slots: Slots | None = None
        #: as last read, by backend
        self.counts: dict[str, Counts] = {}
        self.traffic = TrafficReader(self.ask)
        #: since when it accepts no connections
        self.left_at: Seconds | None = None
        #: it was told to end, so it takes no commands
        self.is_ending = False
        #: it still reads its files, so it takes no commands
        self.is_starting = False
        self.has_health_checks = False
        #: what its health path was last told
        self._is_draining: bool | None = None
        self._pid = ""
        #: the networks that it was last given
        self._trusted: tuple[str, ...] | None = None
        #: None while it answers
        self._silence: Silence | None = None

    async def ask(self, commands: Sequence[str]) -> str:
        """The worker's answers.  Raises OSError; ConnectionRefusedError if it has ended.

        The master is the last resort.  It leaks one of its ten connections if an answer is large
        or late (HAProxy's issues 3070 and 3351), and then is silent beside a healthy worker.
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
        """The worker's `show info`; None if it has ended.  Raises OSError."""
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
                found = dict(re.findall(r"(?m)^(\w+): (.*)$", answer))
                if "Pid" in found:
                    self._silence = None
                    if self._pid != found["Pid"]:  # a restart of its unit reads the old files
                        self.traffic = TrafficReader(self.ask) if self._pid else self.traffic
                        self._pid = found["Pid"]
                        self.slots = None
                        self.counts = {}
                        self._is_draining = self._trusted = None
                    self.has_health_checks = health.has_checks(answer)
                    if self.left_at is None and not _OPEN.search(answer):
                        self.left_at = asyncio.get_running_loop().time()
                    self.is_ending = self.is_ending or found.get("Stopping") == "1"
                    return found
                await asyncio.sleep(RETRY_INTERVAL_S)  # the master is starting, or ending

    async def kill_if_hung(self) -> bool:
        """As `Proxy.kill_if_hung`."""
        if silence := self._silence:  # before the question, which may wake the master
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
        """Kill its processes; False if none runs.

        Call it before forgetting a generation.  A master that hangs before it has opened its
        socket seems to have ended with its worker.
        """
        return await asyncio.to_thread(kill_processes, self._config_path)

    async def is_outdated(self) -> bool:
        """Whether an update has replaced its program or a library.  Call `about` before."""
        return await asyncio.to_thread(runs_replaced_code, int(self._pid))

    @property
    def is_stalled(self) -> bool:
        """As `Proxy.is_stalled`."""
        return self._silence is not None and self._silence.is_stalled

    async def update_health(self, *, is_draining: bool | None) -> None:
        """Set the answer of the health path; None leaves it."""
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
        """SIGUSR1 waits for the last connection.  Call `about` just before."""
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
        elif not answer.startswith("Unknown ACL"):  # then its table trusts nobody
            raise ProgramError(f"HAProxy did not change its trusted proxies: {one_line(answer)}")
        self._trusted = networks

    async def _change(self, commands: Sequence[str], what: str) -> None:
        for first in range(0, len(commands), BATCH):
            for line in (await self.ask(commands[first : first + BATCH])).splitlines():
                if not _SUCCESS.fullmatch(line):
                    raise ProgramError(f"HAProxy did not change {what}: {one_line(line)}")

    async def follow(self, servers: Servers, targets: Mapping[str, Targets]) -> bool:
        """As `Proxy.set_servers`."""
        slots = self.slots
        self.slots = None
        may_be_new = slots is None
        if slots is None:
            state = await self.ask(["show servers state"])
            if not state.startswith("1\n"):
                raise ProgramError(f"HAProxy did not list its servers: {one_line(state[:200])}")
            slots = Slots(state, self.folder)
        await self._change(slots.follow(servers, targets), "a server")
        if may_be_new:
            await self.ask([config.BEGIN_COMMAND])  # one that 0.3.0 started answers with its help
        self.slots = slots
        return slots.has_room

    async def samples(self, services: Collection[str]) -> list[Sample]:
        """As `Proxy.samples`; none while its slots change."""
        found: list[Sample] = []
        if (slots := self.slots) is None:
            return found
        for name in slots.timed(services):
            answer = await self.ask([f"show stat {name} 4 -1", f"show table {name}"])
            found += slots.samples(name, answer)
        return found
