"""When `swarmd pipe` gives up on a command.  `tests/real` has the end of its processes."""

import itertools
import os
import select
import socket
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from swarmd.cli.commands import pipe
from swarmd.errors import ProgramError

PROGRESS = b"\x02\0\0\0\0\0\0\x01."


@pytest.fixture
def ends(monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[socket.socket, socket.socket]]:
    """Both ends of the connection to the engine."""
    ours, engine = socket.socketpair()
    with ours, engine, open(os.devnull, "wb") as output:  # noqa: PTH123 - a device
        monkeypatch.setattr(pipe, "sys", SimpleNamespace(stdout=output))
        yield ours, engine


@pytest.mark.parametrize(
    ("is_dump", "prints", "fails"),
    [(True, False, True), (True, True, False), (False, False, False)],
)
def test_only_a_dump_that_is_silent_for_an_hour_fails(
    ends: tuple[socket.socket, socket.socket],
    monkeypatch: pytest.MonkeyPatch,
    is_dump: bool,
    prints: bool,
    fails: bool,
) -> None:
    (ours, engine) = ends
    minutes = itertools.count()

    def wait_a_minute(*args: Any) -> object:
        """The command ends after three hours."""
        if (minute := next(minutes)) == 180:
            engine.close()
        elif prints and minute % 50 == 0:
            engine.sendall(PROGRESS)
        return select.select(*args[:3], 0)

    monkeypatch.setattr(pipe, "select", SimpleNamespace(select=wait_a_minute))
    monkeypatch.setattr(pipe, "_POLL_INTERVAL_S", 60)
    if fails:
        with pytest.raises(ProgramError, match="printed nothing for 60 minutes"):
            pipe._copy(ours, os.getpid(), os.getppid(), is_dump=is_dump)
        assert next(minutes) == 61
    else:
        pipe._copy(ours, os.getpid(), os.getppid(), is_dump=is_dump)


def test_a_silent_command_does_not_outlast_restic(
    ends: tuple[socket.socket, socket.socket],
) -> None:
    with pytest.raises(ProgramError, match="has ended"):
        pipe._copy(ends[0], os.getpid(), os.getppid() + 1, is_dump=True)
