"""Prints the engines' warnings about the containers for which a command waits."""

from collections.abc import Iterable

import click

from swarmd.cli.board import Board
from swarmd.lib.printable import one_line


class WarningLog:
    """Remembers what one command has printed, so that each service gets each warning once."""

    def __init__(self) -> None:
        self._printed: set[tuple[str, str]] = set()

    def print_new(self, board: Board, service: str, warnings: Iterable[str]) -> None:
        """Print to standard error, above the board's lines, even if the board is quiet."""
        for text in warnings:
            if (service, text) not in self._printed:
                self._printed.add((service, text))
                board.make_room()
                click.echo(one_line(f"Warning of the engine about {service}: {text}"), err=True)
