"""Starts HAProxy, and replaces it when the table of routes changes.

Each table gets a *generation*: a folder in memory, a master process, and an unprivileged worker.  A
new worker takes over the listening sockets of the previous worker, which then finishes its
connections.  Meanwhile the old worker must still be told when tasks come and go.  After HAProxy's
own soft stop, the old worker would refuse such commands, so only its frontend is shut down.
"""

import asyncio
import contextlib
import signal
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

import msgspec

from swarmd.errors import ProgramError
from swarmd.linux import programs
from swarmd.linux.background import STOPS_LAST, apart
from swarmd.linux.memory_files import MountedFiles
from swarmd.ports import Kernel, MemoryFile, Seconds
from swarmd.ports.proxy import (
    Counts,
    ProxyRoute,
    ProxyTable,
    RouteKey,
    Sample,
    Servers,
    Serving,
    Targets,
)
from swarmd.ports.traffic import Traffic
from swarmd.routes.haproxy import config, health, rates, streams
from swarmd.routes.haproxy._generation import (
    ANSWER_TIMEOUT_S,
    BATCH,
    MASTER_SOCKET,
    RETRY_INTERVAL_S,
    Generation,
)
from swarmd.routes.haproxy.build import (
    WARNINGS,
    Lua,
    choose_flags,
    describe_unsupported,
    parse_build,
)
from swarmd.routes.haproxy.clients import TRUSTED_FILE
from swarmd.routes.haproxy.program import find_program, parse_alert
from swarmd.routes.haproxy.slots import counts_in
from swarmd.routes.haproxy.traffic import count_silent_drops

_SERVING_FILE = "serving.json"
_TRIAL_FOLDER = "trial"
#: Five times what `routes.start_budget` allows, for a slow or busy host.
_START_TIMEOUT_S: Seconds = 300.0
#: Long connections keep old generations alive.  Beyond this number, the oldest is ended.
_MAX_GENERATIONS = 16
#: An old generation has this long to finish its connections.
_DRAIN_TIMEOUT_S: Seconds = 3600.0


class HAProxy:
    """Implements the `Proxy` interface with HAProxy.  `Proxy` documents the methods."""

    def __init__(self, kernel: Kernel, root: Path) -> None:
        self._kernel = kernel
        self._root = root
        self._files = MountedFiles(root)
        #: The generations by folder name, oldest first.  None until they have been loaded.
        self._known: dict[str, Generation] | None = None
        self._totals: dict[str, Counts] = {}
        #: The traffic that was read and not yet returned, each with its backend's name.
        self._traffic: list[tuple[str, Traffic]] = []
        self._counting = asyncio.Lock()
        self._following = asyncio.Lock()
        #: The servers from the latest call of `start` or `set_servers`.
        self._servers: Servers = {}
        self._targets: Mapping[str, Targets] = {}
        self._is_draining: bool | None = None
        self._has_health_checks = False
        self._trusted: tuple[str, ...] | None = None
        #: The output of `haproxy -vv` for the program as it was last found.
        self._build = ""

    def close(self) -> None:
        """Release the files of this object, and leave the proxy running.  This call blocks."""
        self._files.close()

    def may_run(self) -> bool:
        """See `Proxy`."""
        return self._root.exists()

    async def serving(self) -> Serving | None:
        """See `Proxy`."""
        generations = await self._load_generations()
        newest = None
        for name, generation in reversed(list(generations.items())):
            info = await generation.about()
            now = asyncio.get_running_loop().time()
            self._has_health_checks |= generation.has_health_checks
            is_oldest = name == next(iter(generations), None)
            is_surplus = is_oldest and len(generations) > _MAX_GENERATIONS
            if info is None:
                await generation.kill()
                del generations[name]
                await self._files.remove(name)
            elif generation.left_at is None and newest is None:
                newest = generation
            elif generation.left_at is None:
                await generation.leave()
            elif (
                newest is None  # the successor has crashed, and this one blocks the ports
                or now > generation.left_at + _DRAIN_TIMEOUT_S
                or is_surplus
            ):
                generation.end(signal.SIGTERM)
            elif info.get("CurrConns") == "0":
                generation.end(signal.SIGUSR1)
        if newest and await newest.is_outdated():
            # No table has an empty digest, so the caller will start a new generation.
            return msgspec.structs.replace(newest.serving, digest="")
        return newest.serving if newest else None

    async def kill_if_hung(self) -> bool:
        """See `Proxy`."""
        generations = (self._known or {}).values()
        started = [generation for generation in generations if not generation.is_starting]
        async with asyncio.TaskGroup() as group:
            checks = [group.create_task(generation.kill_if_hung()) for generation in started]
        return any(check.result() for check in checks)

    def is_stalled(self) -> bool:
        """See `Proxy`."""
        newest = self._find_newest()
        return newest is not None and newest.is_stalled

    def has_health_checks(self) -> bool:
        """See `Proxy`."""
        return self._has_health_checks

    def set_draining(self, *, is_draining: bool) -> None:
        """See `Proxy`."""
        self._is_draining = is_draining

    async def start(self, table: ProxyTable, serving: Serving, servers: Servers) -> None:
        """See `Proxy`."""
        self._servers = servers
        command = await self._find_command()
        generations = await self._load_generations()
        last_number = max(map(int, generations), default=0)
        name = str(last_number + 1)
        serving_file = MemoryFile(name=_SERVING_FILE, data=msgspec.json.encode(serving))
        folder = await self._write_files(
            name, table, servers, serving.ports, serving_file, source_address=serving.source_address
        )
        argv = [*command, "-W", "-D", "-f", f"{folder}/{config.CONFIG}"]
        argv += ["-S", f"{folder}/{MASTER_SOCKET},mode,600"]
        if previous := self._find_newest():
            argv += ["-x", f"{previous.folder}/{config.WORKER_SOCKET}"]
        # From here on `serving` finds the new generation, even if this call is cancelled.
        generations[name] = new = Generation(folder, serving)
        new.is_starting = True
        new.traffic.is_adopted = False
        try:
            await self._launch(name, argv)
            if previous:
                await rates.copy_rates(table.routes, previous.ask, new.ask)
        finally:
            new.is_starting = False
        await self.set_servers(self._servers)
        if previous:
            await previous.leave()
        await self._release_ports(serving.ports)

    async def _release_ports(self, kept_ports: Collection[int]) -> None:
        """End the generations that hold ports other than `kept_ports`.

        A generation that accepts no more connections still holds its sockets.
        """
        for generation in list((await self._load_generations()).values()):
            has_other_ports = not set(generation.serving.ports).issubset(kept_ports)
            if has_other_ports and await generation.about():
                generation.end(signal.SIGUSR1)

    async def _launch(self, name: str, argv: Sequence[str]) -> None:
        generations = await self._load_generations()
        new = generations[name]
        try:
            settings = (*STOPS_LAST, f"TimeoutStartSec={_START_TIMEOUT_S:g}")
            unit = await apart(self._kernel, "Routes of the swarm", settings, "proxy")
            await self._kernel.launch(*unit, *argv, timeout_s=_START_TIMEOUT_S)
        except OSError as error:
            del generations[name]
            await self._files.remove(name)
            raise ProgramError(f"HAProxy did not start: {parse_alert(str(error))}") from error
        for _ in range(round(ANSWER_TIMEOUT_S / RETRY_INTERVAL_S)):
            if await new.about():
                break
            # The master opens its socket only after it has detached.
            await asyncio.sleep(RETRY_INTERVAL_S)
        else:
            raise ProgramError("HAProxy ended at once: see the system's log")

    async def refusal(self, table: ProxyTable) -> str:
        """See `Proxy`."""
        command = await self._find_command()
        if reason := describe_unsupported(table.routes, await self._find_lua()):
            return reason
        folder = await self._write_files(
            _TRIAL_FOLDER, table, {}, (443,) if table.certificates else (80,)
        )
        try:
            async with asyncio.timeout(_START_TIMEOUT_S):
                ended = await programs.run([*command, "-c", "-f", f"{folder}/{config.CONFIG}"])
        except TimeoutError:
            return (
                f"it takes over {_START_TIMEOUT_S:g} seconds to load: use fewer users, or cheaper "
                "hashes from `htpasswd -nB USER`"
            )
        finally:
            await self._files.remove(_TRIAL_FOLDER)
        if not ended.status:
            return ""
        return parse_alert("\n".join(ended.errors)) or ended.how

    async def identify_program(self) -> str:
        """See `Proxy`."""
        status = await asyncio.to_thread(lambda: Path(find_program()).stat())
        return f"{status.st_ino} {status.st_ctime_ns}"

    async def list_warnings(self) -> Sequence[str]:
        """See `Proxy`."""
        lua = await self._find_lua()
        return [WARNINGS[lua]] if lua in WARNINGS else []

    def set_targets(self, targets: Mapping[RouteKey, Targets]) -> None:
        """See `Proxy`."""
        self._targets = {config.name_backend(key): value for key, value in targets.items()}

    def set_trusted(self, networks: tuple[str, ...]) -> None:
        """See `Proxy`."""
        self._trusted = networks

    async def set_servers(self, servers: Servers) -> bool:
        """See `Proxy`."""
        self._servers = servers
        async with self._following:
            return await self._follow(self._servers)

    async def _follow(self, servers: Servers) -> bool:
        has_room = True
        newest = self._find_newest()
        targets = self._targets
        for generation in reversed(list((await self._load_generations()).values())):
            if generation.is_ending or generation.is_starting:
                continue
            try:
                await generation.update_health(is_draining=self._is_draining)
                await generation.trust(self._trusted)
                has_slots = await generation.follow(servers, targets)
                if generation is newest and not has_slots:
                    has_room = False
            except OSError, ProgramError:
                if await generation.about() is not None:
                    raise
        return has_room

    async def list_busy_addresses(self) -> set[str]:
        """See `Proxy`."""
        addresses = set[str]()
        for generation in list((self._known or {}).values()):
            with contextlib.suppress(OSError):  # a hung generation must not hide the others
                if not (generation.is_starting or generation.is_ending or generation.is_stalled):
                    addresses |= await streams.list_busy_addresses(generation.ask)
        return addresses

    async def counts(self, routes: Collection[ProxyRoute]) -> Mapping[RouteKey, Counts]:
        """See `Proxy`."""
        names = {
            name: route.key for route in routes for name in config.list_counted_backends(route)
        }
        # With many routes, one command asks for all backends (-1).
        queried_names = ["-1"] if len(routes) > BATCH else names
        async with self._counting:
            if names:
                for generation in list((self._known or {}).values()):
                    with contextlib.suppress(ConnectionError):
                        commands = [f"show stat {name} 2 -1" for name in queried_names]
                        self._add_to_totals(generation, counts_in(await generation.ask(commands)))
        totals = dict.fromkeys(names.values(), Counts())
        for name, key in names.items():
            totals[key] = totals[key].plus(self._totals.get(name, Counts()))
        return totals

    def _add_to_totals(self, generation: Generation, counts: Mapping[str, Counts]) -> None:
        """Add what the generation's counters have gained since they were last read."""
        for name, current in counts.items():
            growth = current.plus(generation.counts.get(name, Counts()), -1)
            self._totals[name] = self._totals.get(name, Counts()).plus(growth)
        generation.counts.update(counts)

    async def samples(self, services: Collection[str]) -> Sequence[Sample]:
        """See `Proxy`."""
        samples: list[Sample] = []
        for generation in list((self._known or {}).values()):
            with contextlib.suppress(ConnectionError):
                samples += await generation.samples(services)
        return samples

    async def pop_traffic(
        self, routes: Collection[ProxyRoute]
    ) -> Sequence[tuple[RouteKey, Traffic]]:
        """See `Proxy`."""
        for generation in list((self._known or {}).values()):
            if not generation.is_starting:
                with contextlib.suppress(OSError):  # a hung generation must not hide the others
                    self._traffic += (await generation.traffic.read()).items()
        readings = self._traffic
        self._traffic = []
        if not readings:
            return ()
        for name, traffic in readings:
            if drops := count_silent_drops(traffic.log):
                self._totals[name] = self._totals.get(name, Counts()).plus(Counts(errors=drops))
        keys = {name: route.key for route in routes for name in config.backend_names(route)}
        return [(keys[name], traffic) for name, traffic in readings if name in keys]

    async def stop(self) -> None:
        """See `Proxy`."""
        for generation in (await self._load_generations()).values():
            if await generation.about():
                generation.end(signal.SIGUSR1)
            else:
                await generation.kill()
        self._known = {}
        self._totals = {}
        await self._files.clear()

    def _find_newest(self) -> Generation | None:
        newest_first = reversed((self._known or {}).values())
        return next((generation for generation in newest_first if generation.left_at is None), None)

    async def _load_generations(self) -> dict[str, Generation]:
        if self._known is None:
            generations = {}
            for name in sorted(filter(str.isdecimal, await self._files.list()), key=int):
                if await self._files.has(name):
                    text = await self._files.read(name, _SERVING_FILE)
                    serving = msgspec.json.decode(text, type=Serving)
                    generations[name] = Generation(self._files.path(name), serving)
            self._known = generations
        return self._known

    async def _write_files(
        self,
        name: str,
        table: ProxyTable,
        servers: Servers,
        ports: Sequence[int],
        *extra_files: MemoryFile,
        source_address: str = "",
    ) -> str:
        folder = self._files.path(name)
        has_ipv6 = self._kernel.has_ipv6()
        lua = await self._find_lua()
        texts = config.files(
            table, servers, ports, folder, has_ipv6=has_ipv6, lua=lua, source_address=source_address
        )
        texts[health.STATE_MAP] = f"{health.build_entry(is_draining=bool(self._is_draining))}\n"
        texts[TRUSTED_FILE] = "".join(f"{network}\n" for network in self._trusted or ())
        files = [
            MemoryFile(name=file_name, data=text.encode()) for file_name, text in texts.items()
        ]
        await self._files.write(name, [*files, *extra_files])
        await self._files.run(Path(folder, "empty").mkdir)
        # The worker creates the socket for forward auth in this folder, so it must be able to enter
        # the folder whatever the daemon's umask is.
        await self._files.run(lambda: Path(folder, "empty").chmod(0o755))
        return folder

    async def _find_command(self) -> list[str]:
        """Return the program and its flags.  Look again, since an upgrade may have replaced it."""
        self._build = ""
        await self._find_lua()
        return [find_program(), *choose_flags(self._build)]

    async def _find_lua(self) -> Lua:
        self._build = self._build or await self._kernel.output(find_program(), "-vv")
        return parse_build(self._build)
