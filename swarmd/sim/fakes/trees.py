"""The simulated Tree port.  Each file is one of its volume's writes, so moves and backups carry it."""

import errno
import hashlib
import io
import posixpath
import tarfile
from collections.abc import Sequence

import msgspec

from swarmd.ports import Timestamp
from swarmd.ports.trees import ROOT, Entry, EntryKind, Tree
from swarmd.sim.fakes.engine_state import EngineState

_PREFIX = "file:"


def _encode(path: str, entry: Entry, data: bytes) -> str:
    if entry.kind is EntryKind.FILE:
        entry = msgspec.structs.replace(entry, content=hashlib.sha256(data).hexdigest())
    return _PREFIX + msgspec.json.encode((path, entry, data)).decode()


def unpack_files(archive: bytes) -> list[str]:
    """The writes for the regular files of a tar archive."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as opened:
        files = ((member.name, opened.extractfile(member)) for member in opened)
        return [_encode(name, Entry(EntryKind.FILE), file.read()) for name, file in files if file]


class _SimTree:
    def __init__(self, state: EngineState, root: str) -> None:
        self._state = state
        self._root = root
        self._staged: dict[str, bytes] = {}

    def _load(self) -> dict[str, tuple[Entry, bytes]]:
        writes = (
            entry_text
            for entry_text in self._state.directories.get(self._root, ())
            if entry_text.startswith(_PREFIX)
        )
        decode = msgspec.json.Decoder(tuple[str, Entry, bytes]).decode
        files = (decode(write.removeprefix(_PREFIX)) for write in writes)
        return {path: (entry, data) for path, entry, data in files}

    def inspect(self, path: str) -> Entry | None:
        entry, data = self._load().get(path, (None, b""))
        return entry and msgspec.structs.replace(entry, size=len(data or self.list_names(path)))

    def list_names(self, path: str = ROOT) -> Sequence[str]:
        parts = map(posixpath.split, self._load().keys() - {ROOT})
        return sorted(name for parent, name in parts if (parent or ROOT) == path)

    def read(self, path: str, max_bytes: int, offset: int = 0) -> bytes:
        return self._load().get(path, (None, b""))[1][offset : offset + max_bytes]

    def is_new(self) -> bool:
        return not (self._state.directories.get(self._root) or self._root in self._state.marked)

    def get_arrival_time(self) -> Timestamp:
        return 1  # a client's files have the real machine's times

    def stage(self, path: str, source: bytes | tuple[Tree, str]) -> str:
        if self._state.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")
        data = source if isinstance(source, bytes) else source[0].read(source[1], 1 << 30)
        self._staged[path] = data
        return hashlib.sha256(data).hexdigest()

    def put(self, path: str, entry: Entry) -> None:
        data = self._staged.pop(path, self.read(path, 1 << 30))
        self.remove(path)
        self._state.directories[self._root] += (_encode(path, entry, data),)

    def remove(self, path: str) -> None:
        start = f"{_PREFIX}[{msgspec.json.encode(path).decode()},"
        writes = self._state.directories.get(self._root, ())
        self._state.directories[self._root] = tuple(
            write for write in writes if not write.startswith(start)
        )

    def move(self, name: str, target: Tree) -> None:
        target.stage(name, (self, name))
        target.put(name, self._load()[name][0])
        self.remove(name)

    def sync(self) -> None:
        """A simulated volume is always durable."""


def open_tree(state: EngineState, path: str) -> Tree:
    """The volume at that mountpoint."""
    return _SimTree(state, path)
