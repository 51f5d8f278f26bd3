"""The progress display on a terminal, and how a wait is left."""

import contextlib
import fcntl
import os
import struct
import termios
import time
from collections.abc import Iterator
from typing import NamedTuple

import pytest

from swarmd.cli.board import Board
from swarmd.cli.format.progress import Line
from swarmd.cli.wait import Display
from tests.unit.cli.canned import Answer
from tests.unit.cli.conftest import Cli
from tests.unit.cli.objects import node, service, task

WEB = service()["ID"]


class Terminal(NamedTuple):
    """Both ends of a pseudo-terminal; the second one is standard output."""

    user: int
    program: int

    def is_wide(self, columns: int) -> None:
        size = struct.pack("HHHH", 24, columns, 0, 0)
        fcntl.ioctl(self.program, termios.TIOCSWINSZ, size)

    def text(self) -> str:
        return os.read(self.user, 65_536).decode().replace("\r\n", "\n")


@contextlib.contextmanager
def terminal() -> Iterator[Terminal]:
    made = Terminal(*os.openpty())
    with os.fdopen(made.program, "w") as stdout, contextlib.redirect_stdout(stdout):
        yield made
    os.close(made.user)


def test_lines_are_drawn_over_each_other() -> None:
    with terminal() as shown:
        shown.is_wide(40)
        display = Display(is_quiet=False)
        display.show([Line("overall progress", "0 out of 1 tasks"), Line("1/1", "preparing")])
        assert shown.text() == ("\r\x1b[Joverall progress: 0 out of 1 tasks\n1/1: preparing\n")
        display.show([Line("overall progress", "1 out of 1 tasks"), Line("1/1", "running")])
        assert shown.text() == ("\x1b[2A\r\x1b[Joverall progress: 1 out of 1 tasks\n1/1: running\n")


def test_a_deployment_is_drawn_in_place_and_ends_with_whole_lines() -> None:
    with terminal() as shown:
        shown.is_wide(16)
        board = Board(is_quiet=False)
        board.show({"a": "db   1/1 running", "b": "web  waiting for db"})
        assert shown.text() == "\r\x1b[Jdb   1/1 runnin\nweb  waiting fo\n"
        board.finish({"a": "db   1/1 running", "b": "web  3/3 running"}, "")
        assert shown.text() == "\x1b[2A\r\x1b[Jdb   1/1 running\nweb  3/3 running\n"


@pytest.mark.parametrize(("columns", "width"), [(40, 39), (5, 4), (0, 79)])
def test_no_line_wraps_whatever_the_terminal_says_of_its_width(columns: int, width: int) -> None:
    """A wrapped line is two, and the next drawing would start one too low."""
    with terminal() as shown:
        shown.is_wide(columns)
        Display(is_quiet=False).show([Line("1/1", "x" * 200)])
        drawn = shown.text().removeprefix("\r\x1b[J").removesuffix("\n")
    assert len(drawn) == width


def test_ctrl_c_leaves_the_service_to_itself_and_says_how_to_watch_it(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    cli.answers(
        {
            "POST /services/create": {"ID": WEB},
            f"GET /services/{WEB}": service(replicas=1),
            "GET /tasks": [task(1, "starting")],
            "GET /nodes": [node()],
        }
    )

    def interrupted(_seconds: float) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(time, "sleep", interrupted)
    ran = cli("service", "create", "--no-resolve-image", "nginx")
    assert ran.code == 130
    assert ran.out.endswith(
        f"Operation continuing in background.\nUse `swarmd service ps {WEB}` to check progress.\n"
    )


def test_nobody_waits_for_a_job_that_awaits_its_run(cli: Cli) -> None:
    job = service() | {"JobStatus": {"AwaitsRun": True}}
    cli.answers({f"GET /services/{WEB}": job, f"POST /services/{WEB}/update": {}})
    ran = cli("service", "update", "--label-rm", "swarmd.schedule", WEB)
    assert (ran.code, ran.out) == (0, f"{WEB}\n")


FAILED = task(2, "failed", "shutdown", Status={"State": "failed", "Err": "non-zero exit (3)"})
LATER = task(2, CreatedAt="2026-11-24T09:21:00Z")


@pytest.mark.parametrize(
    ("replicas", "listed", "code"),
    [
        (2, [[task(1), FAILED], [task(1), FAILED]], 1),
        (2, [[task(1, "starting"), FAILED], [task(1), FAILED], [task(1), FAILED]], 1),
        # A task of another spec runs in the slot, and the update has not begun yet.
        (2, [[task(1), FAILED], [task(1), FAILED, LATER], [task(1), FAILED, LATER]], 0),
        # The leader has not removed the surplus slot yet.
        (1, [[task(1, "starting"), FAILED], [task(1), FAILED]], 0),
    ],
)
def test_a_wait_ends_when_the_restart_policy_has_given_a_replica_up(
    cli: Cli, replicas: int, listed: list[object], code: int
) -> None:
    cli.answers(
        {
            "POST /services/create": {"ID": WEB},
            f"GET /services/{WEB}": service(replicas=replicas),
            "GET /tasks": [*map(Answer, listed), Answer({"message": "asked too often"}, 500)],
            "GET /nodes": [node()],
        }
    )
    ran = cli("service", "create", "--no-resolve-image", "nginx")
    assert (ran.code, "allows no other: non-zero exit (3)" in ran.err) == (code, bool(code))
