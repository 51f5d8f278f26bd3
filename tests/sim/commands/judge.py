"""The clients of the project `blog`, and three of the rules.  `disasters` and `reader` have the others.

1. Whatever serves has every confirmed row, unless the user has accepted or allowed that very loss.
2. Nothing unasked deletes the last copy of a row.
3. A database's files have one server.

They hold for every client, and without any label.  A further replica of a database that the user has
scaled up is a *spare*: it may run on empty files of its own, and takes no row.
"""

import itertools
import re
from collections import defaultdict
from collections.abc import Iterator

from swarmd.sim.world import Machine, World

DATA = "blog_data"
FILES = "blog_files"
#: Where Compose has what the swarm has in `FILES`.
FOLDER = "/srv/blog/files"
DATABASE = "postgres:16"
#: A job with this word in its name only reads.
READER = "archive"
_WRITE_INTERVAL_S = 1.0
_JOB_S = 3
_FURTHER_REPLICA = re.compile(r"blog_(db|pg)\.[2-9]\.")


class Judge:
    def __init__(self, world: World) -> None:
        self._world = world
        self._numbers = itertools.count()
        #: by volume, the rows that whatever serves must have, each with its time
        self.required: dict[str, dict[str, float]] = {DATA: {}, FILES: {}}
        #: by volume, the rows of which some copy must exist
        self._kept: dict[str, set[str]] = {DATA: set(), FILES: set()}
        #: by volume, the rows that have to survive a loss which the user has accepted
        self._floors: dict[str, set[str]] = {}
        #: the seconds of writes that a setting allows a fail-over to lose, by volume
        self.max_loss_s: dict[str, float] = {}
        #: by volume, the host that took the last row, and whether that has died since
        self._last_host: dict[str, Machine] = {}
        self._orphaned: set[str] = set()
        #: the container that took the database's last row
        self.last_writer = ""
        self.cut_off: Machine | None = None
        #: the database has its files in its only mount, which is not the volume `DATA`
        self.has_unnamed_data = False
        self.allows_spares = False
        #: the ids of their containers
        self._spares: set[str] = set()
        self.failures: list[str] = []
        world.on_act = self._react
        world.loop.call_soon(self._write_regularly)

    def _locate_data(self, host: Machine, container) -> dict[str, str]:
        """The path of each volume that the container has."""
        engine = host.engine
        sources = engine.sources[container.id]
        paths = {name: engine.locate(name) for name in engine.volumes_of(container.id)}
        if FOLDER in sources:
            paths[FILES] = FOLDER
        if self.has_unnamed_data and FILES not in paths and sources:
            (source,) = sources
            paths[DATA] = paths.get(source, source)
        return paths

    def _list_users(self, volume: str) -> Iterator[tuple[Machine, object]]:
        """A database whose pool has failed confirms no row."""
        for host in self._world.machines:
            if getattr(host.engine, "pool_fault", ""):  # no pool fails in the simulator of 0.4.0
                continue
            for container in host.engine.containers.values():
                if container.status == "running" and volume in self._locate_data(host, container):
                    yield host, container

    def list_writers(self, volume: str) -> Iterator[tuple[Machine, object]]:
        for host, container in self._list_users(volume):
            if container.id not in self._spares and READER not in container.name:
                yield host, container

    def has_spare(self) -> bool:
        return any(container.id in self._spares for _, container in self._list_users(DATA))

    def read_rows(self, volume: str) -> set[str]:
        """The rows that the volume's running containers see."""
        rows = set()
        for host, container in self.list_writers(volume):
            rows.update(host.engine.directories.get(self._locate_data(host, container)[volume], ()))
        return rows

    def find_last_host(self, volume: str) -> Machine | None:
        return self._last_host.get(volume)

    def _write_regularly(self) -> None:
        for volume in self.required:
            for host, container in self.list_writers(volume):
                self._check_and_write(volume, host, container)
        self._world.loop.call_later(_WRITE_INTERVAL_S, self._write_regularly)

    def _react(self, host: Machine, what: str, container) -> None:
        if what != "start":
            return
        if "_once" in container.name or READER in container.name:
            self._world.loop.call_later(_JOB_S, host.engine.exited, container.id, 0)
        paths = self._locate_data(host, container)
        if self.allows_spares and _FURTHER_REPLICA.match(container.name):
            self._note_spare(host, container, paths[DATA])
        if container.id not in self._spares:
            for volume in sorted(self.required.keys() & paths.keys()):
                self._check_and_write(volume, host, container)
        self._check_servers()

    def _note_spare(self, host: Machine, container, path: str) -> None:
        """One that has found any row is the database, and needs them all."""
        files = host.engine.directories[path]
        if not any(file.startswith("row ") for file in files):
            self._spares.add(container.id)
            host.engine.directories[path] += (f"the files of {container.name}",)

    def _check_servers(self) -> None:
        """The rows have one server in all, and so have the files of each spare."""
        servers = defaultdict(list)
        for host, container in self._list_users(DATA):
            if self._is_server(container):
                servers[host.name, self._locate_data(host, container)[DATA]].append(container.name)
                if container.id not in self._spares:
                    servers[DATA].append(container.name)
        if names := next((names for names in servers.values() if len(names) > 1), None):
            self.failures.append(f"{DATA} has two servers: {sorted(names)}")

    @staticmethod
    def _is_server(container) -> bool:
        return container.image.startswith((DATABASE, "sha256:")) and "_once" not in container.name

    def _check_and_write(self, volume: str, host: Machine, container) -> None:
        path = self._locate_data(host, container)[volume]
        present = set(host.engine.directories.get(path, ()))
        if lost := self.required[volume].keys() - present:
            if not self._is_allowed(volume, lost):
                self.failures.append(
                    f"{container.name} on {host.name} lacks {min(lost)} of {volume}"
                )
                return
            for row in lost:
                del self.required[volume][row]
            if self._floors.pop(volume, None) is not None:
                self._kept[volume] -= lost
        if READER in container.name:
            return
        row = f"row {next(self._numbers):05}"
        host.engine.directories[path] += (row,)
        self.required[volume][row] = self._world.loop.now
        self._kept[volume].add(row)
        self._last_host[volume] = host
        if volume == DATA:
            self.last_writer = container.name
        if host is not self.cut_off:
            self._orphaned.discard(volume)

    def _is_allowed(self, volume: str, lost: set[str]) -> bool:
        if volume in self._floors and lost.isdisjoint(self._floors[volume]):
            return True
        times = self.required[volume]
        span_s = max(times.values()) - min(times[row] for row in lost)
        return volume in self._orphaned and span_s <= self.max_loss_s.get(volume, -1)

    def note_death(self, host: Machine) -> None:
        self._orphaned |= {volume for volume, last in self._last_host.items() if last is host}

    def accept(self, volume: str, floor: set[str] = frozenset()) -> None:
        """The next start may lack all rows but these."""
        self._floors[volume] = set(floor) & self._floors.get(volume, set(floor))

    def give_up_lost_rows(self, volume: str) -> None:
        """The rows that a fail-over has left behind need no copy any more."""
        self._kept[volume] &= self.required[volume].keys()

    def end_acceptance(self) -> None:
        """A volume that serves has had its chance to lose rows."""
        for volume in [volume for volume in self._floors if any(self.list_writers(volume))]:
            del self._floors[volume]

    def _list_stored_rows(self) -> set[str]:
        copies = [rows for h in self._world.machines for rows in h.engine.directories.values()]
        copies += [r for saved in self._world.storage.contents.values() for r in saved.values()]
        return {row for rows in copies if isinstance(rows, tuple) for row in rows}

    def check_copies(self, *, was_asked: bool) -> None:
        """Apply the second rule.  Rows that were deleted on request stay required."""
        stored = self._list_stored_rows()
        for volume, kept in self._kept.items():
            gone = (kept & self._floors.get(volume, kept)) - stored
            if gone and not was_asked:
                self.failures.append(f"the last copy of {min(gone)} of {volume} was deleted")
            kept.intersection_update(stored)
