"""Displays lines of progress while a command waits.

On a terminal, the lines are redrawn in place.  Elsewhere, a line is printed each time it changes.
"""

import os
import sys

import click


class Board:
    """Displays keyed lines of progress on standard output."""

    def __init__(self, *, is_quiet: bool) -> None:
        self._is_quiet = is_quiet
        self._is_terminal = sys.stdout.isatty()
        self._lines: dict[str, str] = {}
        #: The number of terminal rows that the next drawing replaces.
        self._rows = 0

    def show(self, lines: dict[str, str], *, is_final: bool = False) -> None:
        """Bring the display up to date."""
        changed = [line for key, line in lines.items() if self._lines.get(key) != line]
        is_same = lines == self._lines
        self._lines = lines
        if self._is_quiet or (is_same and not is_final):
            return
        if not self._is_terminal:
            click.echo("".join(f"{line}\n" for line in changed), nl=False)
            return
        rows = list(lines.values())
        if not is_final:  # Lines that wrap or scroll away cannot be redrawn.
            columns, height = os.get_terminal_size(sys.stdout.fileno())
            max_width = (columns or 80) - 1
            max_rows = max(1, (height or 24) - 1)
            rows = [row[:max_width] for row in rows[:max_rows]]
        # Move the cursor up to the first row of the last drawing, and erase from there downwards.
        cursor_up = f"\x1b[{self._rows}A" if self._rows else ""
        click.echo(
            f"{cursor_up}\r\x1b[J" + "".join(f"{row}\n" for row in rows), nl=False, color=True
        )
        self._rows = 0 if is_final else len(rows)

    def make_room(self) -> None:
        """Erase the lines from a terminal, so that the next `show` draws them below other output."""
        if self._rows:
            click.echo(f"\x1b[{self._rows}A\r\x1b[J", nl=False, color=True)
            self._rows = 0
            self._lines = {}

    def keep(self) -> None:
        """Leave the lines as they were last shown."""
        self.finish(self._lines, "")

    def finish(self, lines: dict[str, str], summary: str) -> None:
        """Draw the lines in full for the last time, and print the summary below them."""
        self.show(lines, is_final=True)
        self._lines = {}
        if summary and not self._is_quiet:
            click.echo(summary)
