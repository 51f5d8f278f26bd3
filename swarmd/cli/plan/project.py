"""Prints a Compose project's plan, warnings and progress.

By default the output is brief, and uses the names from the Compose file, such as `db`.  With
`--verbose` it uses the swarm's own names, such as `shop_db`.
"""

from collections.abc import Iterable

import click

from swarmd.cli.command import switch
from swarmd.client.http import Json
from swarmd.deploy.messages import Messages
from swarmd.lib.printable import in_lines, one_line
lazy from swarmd.deploy.planner.plan import Plan
lazy from swarmd.deploy.wording import FileNames, abridge, word_differences, word_plan

verbose_flag = switch(
    "--verbose", text="Also show general remarks, and the swarm's own names and labels"
)


class ProjectPrinter:
    """The output of one command.  No warning is printed twice."""

    def __init__(self, names: FileNames, *, is_verbose: bool) -> None:
        self._names = names
        self.is_verbose = is_verbose
        self._warned: set[str] = set()
        self.messages = Messages(self._print_progress, self.warn)

    def warn(self, text: str) -> None:
        """Print a warning, unless it has been printed before."""
        if text not in self._warned:
            self._warned.add(text)
            _print_risk(text if self.is_verbose else self._names.reword(text))

    def _print_progress(self, text: str) -> None:
        lines = [text] if self.is_verbose else map(self._names.reword_step, abridge([text]))
        for line in filter(None, lines):
            click.echo(in_lines(line))

    def print_plan(self, title: str, plan: Plan, warnings: Iterable[str]) -> None:
        """Print the risks, and then what the plan does.  See `word_plan`."""
        self._names = FileNames.from_plan(plan)
        new = [text for text in warnings if text not in self._warned]
        self._warned.update(new)
        worded = word_plan(plan, new, is_verbose=self.is_verbose)
        for risk in worded.risks:
            _print_risk(risk)
        for line in (title, *(f"  {line}" for line in worded.lines)):
            click.echo(one_line(line))

    def word_outcome(self, outcome: Json) -> Json:
        """Return a dry run's forecast, in the names of the Compose file unless it is verbose."""
        if self.is_verbose:
            return outcome
        return outcome | {"Differences": word_differences(self._names, outcome["Differences"])}


def _print_risk(text: str) -> None:
    click.echo(in_lines(f"WARNING: {text}"), err=True)
