"""Adds `--swarm NAME` to the commands that messages suggest, so that they reach the same swarm.

Much advice comes from the daemon, which does not know the client's name for the swarm.  The flag is
therefore added as the text is printed.  Data is never changed: neither binary output, nor the
standard output of commands that print data.
"""

import re
import sys
from collections.abc import Collection
from typing import Any, TextIO

import click

_DATA_COMMANDS = {
    "completion",
    "config",
    "diff",
    "history",
    "import",
    "inspect",
    "logs",
    "reveal",
    "schema",
}
_DATA_FLAGS = ("format", "json")
#: Commands that do not go to a named swarm, and so need no `--swarm`.
_LOCAL_COMMANDS = {"completion", "context", "daemon", "front", "package", "remote", "version"}
_PROJECT_FLAGS = {"-f", "-p", "--env-file", "--file", "--project-directory", "--project-name"}
#: Matches "swarmd " at the start of a suggested command.  Its groups are the next word and the rest
#: of the line.
_COMMAND = r"(?<![\w/.-])(?<!sudo )swarmd (?=([a-z-]+)(.*))"
#: Matches the rest of a command that is to be run on a node, where the swarm's name is unknown.
_NODE_COMMAND_TAIL = r" join |.*# on |[^`]*` (on|there)\b"
#: Matches the words that name a node before such a command; see `NextStep.place`.
_AFTER_NODE = r", on (\S+|'[^']*'): \Z"


def address_advice(swarm: str) -> None:
    """Add `--swarm NAME` to each suggested command that is printed, until `restore_streams`."""
    ctx = click.get_current_context().find_root()
    assert isinstance(ctx.command, click.Group)
    words = {*ctx.command.list_commands(ctx), *_PROJECT_FLAGS} - _LOCAL_COMMANDS
    restore_streams()
    sys.stdout = _AdviceStream(sys.stdout, swarm, words, may_carry_data=True)
    sys.stderr = _AdviceStream(sys.stderr, swarm, words, may_carry_data=False)


def restore_streams() -> None:
    """Undo `address_advice`, if it was called."""
    if isinstance(sys.stdout, _AdviceStream):
        sys.stdout = sys.stdout.original
    if isinstance(sys.stderr, _AdviceStream):
        sys.stderr = sys.stderr.original


class _AdviceStream:
    """A text stream that inserts `--swarm NAME` between `swarmd` and any of `words`."""

    def __init__(
        self, original: TextIO, swarm: str, words: Collection[str], *, may_carry_data: bool
    ) -> None:
        self.original = original
        self._swarm = swarm
        self._words = words
        self._may_carry_data = may_carry_data

    def __getattr__(self, name: str) -> Any:
        return getattr(self.original, name)

    def write(self, text: str) -> int:
        is_data = self._may_carry_data and _prints_data()
        self.original.write(text if is_data else re.sub(_COMMAND, self._add_flag, text))
        return len(text)

    def _add_flag(self, command: re.Match[str]) -> str:
        word, rest = command.groups()
        line_start = command.string.rfind("\n", 0, command.start()) + 1
        before = command.string[line_start : command.start()]
        is_for_node = re.match(_NODE_COMMAND_TAIL, rest) or re.search(_AFTER_NODE, before)
        if word not in self._words or is_for_node:
            return command[0]
        return f"swarmd --swarm {self._swarm} "


def _prints_data() -> bool:
    if (ctx := click.get_current_context(silent=True)) is None:
        return False
    return ctx.command.name in _DATA_COMMANDS or any(map(ctx.params.get, _DATA_FLAGS))
