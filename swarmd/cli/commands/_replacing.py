"""Asks for the user's word before a deployment replaces a followed branch or an app."""

import sys

import click

from swarmd.cli.command import switch
from swarmd.deploy.sources import DeployedProject
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line
from swarmd.model.project import Source

replace_flag = switch(
    "--replace", text="Deploy even though the project follows a branch, or is an app"
)


def confirm_replacement(stack: str, deployed: DeployedProject, *, is_given: bool) -> None:
    """Return once the user has agreed, by the flag or on a terminal.  Raises PreconditionError."""
    if is_given:
        return
    usual = "commit them" if deployed.source is Source.BRANCH else "use `swarmd app upgrade`"
    problem = one_line(
        f"project {stack} {deployed.describe_source()}, and this would replace its services, which "
        f"then have its data. For changes, {usual}. For another project, choose a name with -p"
    )
    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        raise PreconditionError(f"{problem}. To replace it, add --replace")
    click.echo(f"{problem[0].upper()}{problem[1:]}.", err=True)
    if not click.confirm("Replace it?", err=True):
        raise PreconditionError("nothing was deployed")
