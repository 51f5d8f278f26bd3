"""The flags that name a project: before the verb as in `swarmd -f prod.yaml logs -f`, or after it."""

from collections.abc import Callable, Mapping
from typing import Any

import click

from swarmd.cli.command import UsageError
lazy from swarmd.cli.commands.daily.config import print_project

_VERBS = (
    "up",
    "down",
    "pull",
    "ps",
    "logs",
    "exec",
    "run",
    "stop",
    "start",
    "restart",
    "forward",
    "config",
    "protect",
)
#: Each flag's names, whether it may be repeated, and its help.
_FLAGS = (
    (("-f", "--file"), True, 'Path to a Compose file, or "-" to read from stdin'),
    (("-p", "--project-name"), False, "The name of the project, and of its stack"),
    (("--env-file",), True, "Read the project's variables from this file, not .env"),
    (("--project-directory",), False, "Where the project's relative paths start"),
    (("--profile",), True, 'Include the services of a profile, or "*" for all'),
)
OPTIONS = tuple(click.Option(names, multiple=many, help=text) for names, many, text in _FLAGS)
_CONFIG_OPTIONS = (
    click.Option(["-q", "--quiet"], is_flag=True, help="Only check the project's files"),
    click.Option(["--services"], is_flag=True, help="Print the names of its services"),
)


def project_flags[F: Callable[..., Any]](*, with_profile: bool = True) -> Callable[[F], F]:
    """Return a decorator for a command that takes these flags after its verb."""

    def decorate(function: F) -> F:
        for names, many, text in reversed(_FLAGS):
            if with_profile or "--profile" not in names:
                function = click.option(*names, multiple=many, help=text)(function)
        return function

    return decorate


def add_config_verb(group: click.Group) -> None:
    """Make `swarmd config` without a subcommand act as `docker compose config`."""
    group.help = (
        f"{group.help}\n\nWithout a command, print the merged files of the Compose project."
    )
    group.params += _CONFIG_OPTIONS
    group.callback = _start_config
    group.invoke_without_command = True


@click.pass_context
def _start_config(ctx: click.Context, /, *, quiet: bool, services: bool) -> None:
    if ctx.invoked_subcommand is None:
        print_project(ctx, is_quiet=quiet, lists_services=services)
    elif quiet or services or ctx.obj.project_flags:
        raise UsageError(f"leave out the project's flags before {ctx.invoked_subcommand}", 125)


def read_flags(ctx: click.Context, flags: Mapping[str, object]) -> dict[str, object]:
    """Return the project flags that were given.  Raises UsageError if the command would ignore them."""
    names = {option.name for option in OPTIONS}
    given = {name: value for name, value in flags.items() if value and name in names}
    if given and ctx.invoked_subcommand not in _VERBS:
        flag = next(iter(given)).replace("_", "-")
        raise UsageError(f"--{flag} goes only before these commands: {', '.join(_VERBS)}", 125)
    return given
