"""Keeps a copy of the daemon's log in the state directory, as two files of JSON lines.

The copy outlasts the daemon, needs no service manager, and has a fixed size. Entries are numbered
across restarts, so a reader can ask for those after the last one that it saw, and a gap shows that
entries were lost.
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
_NEWER_FILE = "swarmd.jsonl"
_OLDER_FILE = "swarmd.1.jsonl"
#: The size at which a file is full. It also limits the queue that waits for a slow disk.
FILE_BYTES = 2 << 20
#: How long a daemon that shuts down waits for its disk.
_CLOSE_TIMEOUT_S: Seconds = 2.0


class Entry(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", gc=False):
    """One event."""

    number: int = 0
    time_nano: Timestamp
    level: str
    event: str
    #: True if `event` is a constant in swarmd's source, and so quotes nothing.
    is_fixed: bool = False
    fields: dict[str, str] = {}
    traceback: str = ""


class LogWriter:
    """Appends in its own thread, so a hanging or full disk only loses log entries.

    The caller holds the lock of the state directory.
    """

    def __init__(self, state_dir: str) -> None:
        self._folder = Path(state_dir, FOLDER)
        self._number = 0
        with contextlib.suppress(OSError):  # a reader of the log gets this error too
            self._number = next((entry.number for entry in _read_newest_first(self._folder)), 0)
        self._queued = bytearray()
        self._is_closed = False
        self._changed = threading.Condition()
        self._thread = threading.Thread(target=self._write_until_closed, name="log", daemon=True)
        self._thread.start()

    def add(self, entry: Entry) -> None:
        """Number an entry and queue it.  Never waits for the disk."""
        with self._changed:
            self._number += 1
            line = msgspec.json.encode(msgspec.structs.replace(entry, number=self._number))
            if len(self._queued) + len(line) < FILE_BYTES:
                self._queued += line + b"\n"
                self._changed.notify()

    def close(self) -> None:
        """Write the queued entries and stop.  This blocks briefly."""
        with self._changed:
            self._is_closed = True
            self._changed.notify()
        self._thread.join(_CLOSE_TIMEOUT_S)

    def _write_until_closed(self) -> None:
        while lines := self._pop_queued():
            try:
                self._append(lines)
            except OSError as error:
                if is_full(error):  # the swarm's state needs the room more
                    with contextlib.suppress(OSError):
                        (self._folder / _OLDER_FILE).unlink()

    def _pop_queued(self) -> bytearray:
        with self._changed:
            self._changed.wait_for(lambda: self._queued or self._is_closed)
            lines = self._queued
            self._queued = bytearray()
            return lines

    def _append(self, lines: bytearray) -> None:
        self._folder.mkdir(mode=0o700, exist_ok=True)
        path = self._folder / _NEWER_FILE
        if path.exists() and path.stat().st_size + len(lines) >= FILE_BYTES:
            path.replace(self._folder / _OLDER_FILE)
        with open(path, "a+b", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            size = file.tell()
            # A power cut or a full disk may have left half a line.
            is_torn = size > 0 and os.pread(file.fileno(), 1, size - 1) != b"\n"
            file.write(b"\n" + lines if is_torn else lines)


def read(
    state_dir: str, *, after: int = 0, since: Timestamp = 0, tail: int | None = None
) -> list[Entry]:
    """Return the last `tail` entries after the number `after` and from `since` on, oldest first.

    A number beyond the newest entry belongs to a log that was deleted, and is ignored. This
    function blocks, and raises OSError.
    """
    entries = itertools.takewhile(
        lambda entry: entry.number > after, _read_newest_first(Path(state_dir, FOLDER))
    )
    newest_first = list(itertools.islice(entries, tail))
    if after and not newest_first and tail != 0:
        newest = read(state_dir, tail=1)
        if newest and newest[0].number < after:
            return read(state_dir, since=since, tail=tail)
    # Drop only the leading entries before `since`.  Filtering all entries by time would leave gaps
    # where the clock was set back.
    return list(itertools.dropwhile(lambda line: line.time_nano < since, reversed(newest_first)))


def _read_newest_first(folder: Path) -> Iterator[Entry]:
    """Yield the entries, newest first.

    Skip damaged lines, and lines that are read twice because the files were rotated meanwhile.
    """
    decoder = msgspec.json.Decoder(Entry)
    last_number = None
    for name in (_NEWER_FILE, _OLDER_FILE):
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
            if last_number is None or entry.number < last_number:
                last_number = entry.number
                yield entry
