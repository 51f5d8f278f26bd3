"""The clients of the project `blog`, and three of the rules.  `disasters` and `reader` have the others.

1. Whatever serves has every confirmed row, unless the user has accepted or allowed that very loss.
2. Nothing unasked deletes the last copy of a row.
3. A database has one server.

An unprotected service of the `docker` command may leave its rows on a host that died or was drained.
Then `status` must name that host, and the rows are required again when the service returns there.
"""

import itertools
from collections.abc import Iterator

from swarmd.sim.world import Machine, World

DATA = "blog_data"
FILES = "blog_files"
#: Where Compose has what the swarm has in `FILES`.
FOLDER = "/srv/blog/files"
DATABASE = "postgres:16"
_WRITE_INTERVAL_S = 1.0


def _locate_data(host: Machine, container) -> dict[str, str]:
    """The path of each volume that the container has."""
    paths = {name: host.engine.locate(name) for name in host.engine.volumes_of(container.id)}
    return paths | {FILES: FOLDER} if FOLDER in host.engine.sources[container.id] else paths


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
        self.drained: Machine | None = None
        #: the volumes whose services have no home
        self.unprotected: set[str] = set()
        #: by such a volume and a host's name, the rows that stayed there, until the user decides
        self.left: dict[str, dict[str, dict[str, float]]] = {DATA: {}, FILES: {}}
        #: by such a volume, the host to which the user has sent its service back
        self._destinations: dict[str, str] = {}
        self.failures: list[str] = []
        world.on_act = self._react
        world.loop.call_soon(self._write_regularly)

    def list_writers(self, volume: str) -> Iterator[tuple[Machine, object]]:
        """A database whose pool has failed confirms no row."""
        for host in self._world.machines:
            if getattr(host.engine, "pool_fault", ""):  # no pool fails in the simulator of 0.4.0
                continue
            for container in host.engine.containers.values():
                if container.status == "running" and volume in _locate_data(host, container):
                    yield host, container

    def read_rows(self, volume: str) -> set[str]:
        """The rows that the volume's running containers see."""
        rows = set()
        for host, container in self.list_writers(volume):
            rows.update(host.engine.directories.get(_locate_data(host, container)[volume], ()))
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
        if "_once" in container.name:
            self._world.loop.call_later(3, host.engine.exited, container.id, 0)
        for volume in self.required.keys() & _locate_data(host, container).keys():
            self._check_and_write(volume, host, container)
        servers = [c.name for _, c in self.list_writers(DATA) if self._is_server(c)]
        if len(servers) > 1:
            self.failures.append(f"{DATA} has two servers: {sorted(servers)}")

    @staticmethod
    def _is_server(container) -> bool:
        return container.image.startswith((DATABASE, "sha256:")) and "_once" not in container.name

    def _check_and_write(self, volume: str, host: Machine, container) -> None:
        path = _locate_data(host, container)[volume]
        present = set(host.engine.directories.get(path, ()))
        if volume in self.unprotected:
            self._follow_move(volume, host)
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
        row = f"row {next(self._numbers):05}"
        host.engine.directories[path] += (row,)
        self.required[volume][row] = self._world.loop.now
        self._kept[volume].add(row)
        self._last_host[volume] = host
        if volume == DATA:
            self.last_writer = container.name
        if host is not self.cut_off:
            self._orphaned.discard(volume)

    def _follow_move(self, volume: str, host: Machine) -> None:
        """After a move with a reason, require the rows that were written on the new host."""
        former = self._last_host.get(volume, host)
        is_returning = self._destinations.get(volume) == host.name
        has_reason = is_returning or volume in self._orphaned or former is self.drained
        if former is host or not has_reason:
            return
        left = self.left[volume]
        left[former.name] = self.required[volume]
        self.required[volume] = left.pop(host.name, {})
        if is_returning:
            del self._destinations[volume]
            self.give_up_left_rows(volume)

    def expect_return(self, volume: str) -> None:
        """With two workers, rows stay behind on one host at most."""
        for name in self.left[volume]:
            self._destinations[volume] = name

    def give_up_left_rows(self, volume: str) -> None:
        self.left[volume].clear()
        self.give_up_lost_rows(volume)

    def check_return(self, volume: str) -> None:
        """A service that was sent back to its rows serves nowhere else."""
        name = self._destinations.get(volume)
        if name and any(self.list_writers(volume)):
            self.failures.append(f"the advice has not brought {volume} back to {name}")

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
