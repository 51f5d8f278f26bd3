"""The copy of the daemon's log in the state directory: two files with an entry in JSON on each line.

It outlasts the daemon, needs no service manager, and has a fixed size.  Entries are numbered across
restarts.  So a reader can ask for those after the last that it saw, and a gap shows lost ones.
"""

import contextlib
import itertools
import os
import threading
from collections.abc import Iterator
from pathlib import Path

import msgspec

from swarmd.lib.decoding import UNREADABLE
from swarmd.ports import Seconds, Timestamp
from swarmd.ports.disk import is_full

FOLDER = "log"
_NEWER = "swarmd.jsonl"
_OLDER = "swarmd.1.jsonl"
#: A file is full at this size, and so much may wait for a slow disk.
FILE_BYTES = 2 << 20
#: A daemon that ends waits so long for its disk.
_CLOSE_S: Seconds = 2.0


class Entry(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", gc=False):
    """One event."""

    number: int = 0
    time_nano: Timestamp
    level: str
    event: str
    #: `event` is a constant of swarmd's source, so it quotes nothing
    is_fixed: bool = False
    fields: dict[str, str] = {}
    traceback: str = ""


class LogWriter:
    """Appends in its own thread, so a disk that hangs or is full costs entries and nothing else.

    The caller holds the lock of the state directory.
    """

    def __init__(self, state_dir: str) -> None:
        self._folder = Path(state_dir, FOLDER)
        self._number = 0
        with contextlib.suppress(OSError):  # who reads the log is told the reason
            self._number = next((part.number for part in _newest_first(self._folder)), 0)
        self._waiting = bytearray()
        self._is_closed = False
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._work, name="log", daemon=True)
        self._thread.start()

    def add(self, entry: Entry) -> None:
        """Number an entry and queue it.  Never waits for the disk."""
        with self._changed:
            self._number += 1
            line = msgspec.json.encode(msgspec.structs.replace(entry, number=self._number))
            if len(self._waiting) + len(line) < FILE_BYTES:
                self._waiting += line + b"\n"
                self._changed.notify()

    def close(self) -> None:
        """Write what waits.  Blocks briefly."""
        with self._changed:
            self._is_closed = True
            self._changed.notify()
        self._thread.join(_CLOSE_S)

    def _work(self) -> None:
        while lines := self._take():
            try:
                self._append(lines)
            except OSError as error:
                if is_full(error):  # the swarm's state needs the room more
                    with contextlib.suppress(OSError):
                        (self._folder / _OLDER).unlink()

    def _take(self) -> bytearray:
        with self._changed:
            self._changed.wait_for(lambda: self._waiting or self._is_closed)
            lines = self._waiting
            self._waiting = bytearray()
            return lines

    def _append(self, lines: bytearray) -> None:
        self._folder.mkdir(mode=0o700, exist_ok=True)
        path = self._folder / _NEWER
        if path.exists() and path.stat().st_size + len(lines) >= FILE_BYTES:
            path.replace(self._folder / _OLDER)
        with open(path, "a+b", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            size = file.tell()
            # A power cut or a full disk may have left half a line.
            is_torn = size > 0 and os.pread(file.fileno(), 1, size - 1) != b"\n"
            file.write(b"\n" + lines if is_torn else lines)


def read(
    state_dir: str, *, after: int = 0, since: Timestamp = 0, tail: int | None = None
) -> list[Entry]:
    """The last `tail` entries after a number and from a time on, oldest first.

    A number beyond the newest is of a log that was deleted, and counts as none.  Blocks, and raises
    OSError.
    """
    entries = itertools.takewhile(
        lambda part: part.number > after, _newest_first(Path(state_dir, FOLDER))
    )
    found = list(itertools.islice(entries, tail))
    if after and not found and tail != 0:
        newest = read(state_dir, tail=1)
        if newest and newest[0].number < after:
            return read(state_dir, since=since, tail=tail)
    # A clock that was set back must not leave gaps.
    return list(itertools.dropwhile(lambda line: line.time_nano < since, reversed(found)))


def _newest_first(folder: Path) -> Iterator[Entry]:
    """Damaged lines are skipped, and those read twice because their file became the older one."""
    decoder = msgspec.json.Decoder(Entry)
    last = None
    for name in (_NEWER, _OLDER):
        try:
            with (folder / name).open("rb") as file:
                data = file.read(FILE_BYTES)
        except FileNotFoundError:
            continue
        for line in reversed(data.split(b"\n")):
            try:
                entry = decoder.decode(line)
            except UNREADABLE:
                continue
            if last is None or entry.number < last:
                last = entry.number
                yield entry
