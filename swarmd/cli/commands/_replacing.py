"""Asks for confirmation before a command replaces something that the user may want to keep.

Examples are data, and a project that was deployed from a git branch or an app's template.
"""

import sys
from collections.abc import Sequence

import click

from swarmd.cli.command import switch
from swarmd.errors import PreconditionError
from swarmd.lib.advice import NextStep
from swarmd.lib.printable import one_line
from swarmd.model.deployment.project import Source
lazy from swarmd.deploy.sources import DeployedProject

replace_flag = switch(
    "--replace",
    text="Replace a followed branch, an app or the console's edits; with --take-over, the swarm's data too",
)


def confirm_replacement(stack: str, deployed: DeployedProject, *, is_given: bool) -> None:
    """Return once the user has agreed, by the flag or on a terminal.  Raises PreconditionError."""
    if is_given:
        return
    is_branch = deployed.source is Source.BRANCH
    usual_way_to_change = "commit them" if is_branch else f"use `swarmd app upgrade {stack}`"
    problem = one_line(
        f"project {stack} {deployed.describe_source()}, and this would replace its services, which "
        f"then have its data. For changes, {usual_way_to_change}. For another project, choose a name with -p"
    )
    confirm(problem, "replace it", "--replace")


def can_ask() -> bool:
    """Whether a person can see a question, and answer it."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def confirm(problem: str, action: str, flag: str, others: Sequence[NextStep] = ()) -> None:
    """Describe the problem, and return only if the user agrees to the action on a terminal.

    Otherwise raise PreconditionError.  Without a terminal, the error names `flag`, by which a
    script can agree.  The error also suggests `others`, the alternatives to the action.
    """
    if not can_ask():
        if others:
            agree = NextStep(f"to {action}, add {flag}", loses_data=True)
            raise PreconditionError(problem).with_steps(*others, agree)
        raise PreconditionError(f"{problem}. To {action}, add {flag}")
    click.echo(f"{problem[0].upper()}{problem[1:]}.", err=True)
    if not click.confirm(f"{action[0].upper()}{action[1:]}?", err=True):
        raise PreconditionError("nothing was changed").with_steps(*others)
