"""The containers of the project `blog`: they write all the time, and notice what is lost."""

import itertools
from collections import defaultdict
from collections.abc import Iterator

from swarmd.ports import Container
from swarmd.ports.trees import Entry, EntryKind
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.fakes.trees import open_tree
from swarmd.sim.world import Machine, World

ROWS = "blog_rows"
MEDIA = "blog_dir.media"
#: The volumes that each slot writes to.  `once` is a one-off command of `db`.
VOLUMES = {
    "db.1": (ROWS, MEDIA, "blog_at.db.cache"),
    "worker.1": (MEDIA,),
    "web.1": ("blog_at.web.cache",),
    "web.2": ("blog_at.web.cache..2",),
    "once.1": (ROWS, MEDIA),
}
#: `db` crashes if this file of the mounted folder has this text.
SETTINGS = "settings"
TYPO = "typo"
_WRITE_INTERVAL_S = 1.0


def _get_slot(container: Container) -> str:
    return container.name.removeprefix("blog_").rpartition(".")[0]


def read_file(host: Machine, name: str) -> str | None:
    """A file of the mounted folder."""
    return open_tree(host.engine, volume_path(MEDIA)).read(name, 100).decode() or None


def write_file(host: Machine, path: str, name: str, text: str) -> str:
    """Returns the write that stands for the file in the simulated directory."""
    tree = open_tree(host.engine, path)
    tree.stage(name, text.encode())
    tree.put(name, Entry(EntryKind.FILE))
    return host.engine.directories[path][-1]


class Application:
    def __init__(self, world: World) -> None:
        self._world = world
        self._numbers = itertools.count()
        #: by volume
        self.acknowledged = defaultdict[str, set[str]](set)
        self.is_writing = True
        self.one_off_starts = 0
        world.on_act = self._react
        world.loop.call_soon(self._write_regularly)

    def list_running(self) -> Iterator[tuple[str, Machine, Container]]:
        for host in self._world.machines:
            for container in host.engine.containers.values():
                if container.status == "running" and _get_slot(container) in VOLUMES:
                    yield _get_slot(container), host, container

    def list_slots(self) -> list[str]:
        """Those of the servers that run."""
        return sorted(slot for slot, _, _ in self.list_running() if slot != "once.1")

    def _write_regularly(self) -> None:
        for slot, host, container in self.list_running():
            self._check_and_write(slot, host, container)
        self._world.loop.call_later(_WRITE_INTERVAL_S, self._write_regularly)

    def _react(self, host: Machine, what: str, container: Container) -> None:
        slot = _get_slot(container)
        loop = self._world.loop
        if slot in VOLUMES and what in ("start", "exit"):
            self._check_and_write(slot, host, container)
        if (what, slot) == ("start", "db.1") and read_file(host, SETTINGS) == TYPO:
            loop.call_later(0.05, host.engine.exited, container.id, 1)
        if (what, slot) == ("start", "once.1"):
            self.one_off_starts += 1
            loop.call_later(host.engine.chance.uniform(1, 15), host.engine.exited, container.id, 0)

    def _check_and_write(self, slot: str, host: Machine, container: Container) -> None:
        directories = host.engine.directories
        for volume in VOLUMES[slot]:
            path = volume_path(volume)
            if volume not in host.engine.volumes_of(container.id):
                self._world.violate(f"{slot} runs without {volume}")
            elif lost := self.acknowledged[volume].difference(directories.get(path, ())):
                self._world.violate(f"{slot} on {host.name} has lost {min(lost)} of {volume}")
            elif self.is_writing:
                row = f"write {next(self._numbers)}"
                directories[path] += (row,)
                self.acknowledged[volume].add(row)
