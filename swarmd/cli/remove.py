"""The loop that all `rm` commands share: it goes on after a failure, and reports at the end."""

from collections.abc import Callable, Iterable

import click

from swarmd.cli.command import SeveralError
from swarmd.client.http import ApiError


def remove_each(references: Iterable[str], remove: Callable[[str], None]) -> None:
    """Remove one object after the other and print those that are gone.

    Raises:
        SeveralError: the daemon refused some; the others were removed.
    """
    problems: list[ApiError] = []
    for reference in references:
        try:
            remove(reference)
        except ApiError as error:
            problems.append(error)
        else:
            click.echo(reference)
    if problems:
        raise SeveralError(problems)
