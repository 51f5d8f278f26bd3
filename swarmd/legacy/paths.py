"""A project's mounts.  Until version 0.5.0 one call chose the volumes, and a second the uploads."""

from collections.abc import Callable, Iterator, Sequence

from swarmd.compose import Loaded
from swarmd.compose.project.carry import carry_paths
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.layout import InVolume, decide_layout
from swarmd.compose.project.mounts import Carried, Folder, Look
from swarmd.compose.project.path_facts import Disk
from swarmd.compose.unstartable import check_startable
from swarmd.errors import InvalidArgumentError

_Test = Callable[[str], bool]


class FolderChooser:
    """Yields only the volumes of a layout."""

    def __init__(
        self,
        stack: str,
        swarm: Swarm,
        look: Look,
        has_volume: _Test,
        is_file: _Test,
        is_private: _Test = lambda _path: False,
    ) -> None:
        disk = Disk(look=look, is_file=is_file, is_private=is_private)
        self._arguments = stack, swarm, disk, has_volume

    def choose(self, loaded: Loaded) -> Iterator[Folder]:
        """The paths of the whole project that become volumes."""
        yield from decide_layout(loaded, *self._arguments).folders


def carried(
    loaded: Loaded,
    stack: str,
    look: Look,
    has_volume: _Test,
    folders: Sequence[Folder] = (),
    is_private: _Test = lambda _path: False,
) -> Carried:
    """`folders` become volumes, and so does a writable folder without files, or with a volume."""
    chosen = {folder.path: folder for folder in folders}

    def is_file(path: str) -> bool:
        try:
            return any(not file.name for file in look(path) or ())
        except InvalidArgumentError:
            return False

    check_startable(loaded)
    swarm = Swarm(services={}, nodes={}, volumes=lambda: {"Volumes": [], "Missing": []})
    disk = Disk(look=lambda path: None if path in chosen else look(path), is_file=is_file)
    layout = decide_layout(loaded, stack, swarm, disk, has_volume)
    layout.mounts.update({path: InVolume(f, f.file_name) for path, f in chosen.items()})
    return carry_paths(loaded, stack, layout, is_private)
