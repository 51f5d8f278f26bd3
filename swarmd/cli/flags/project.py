"""The flags that name a project before the verb, as in `swarmd -f prod.yaml logs -f`."""

from collections.abc import Mapping

import click

from swarmd.cli.command import UsageError

_VERBS = ("up", "down", "pull", "ps", "logs", "exec", "run", "stop", "start", "restart", "forward")
OPTIONS = (
    click.Option(["-f", "--file"], multiple=True, help="A Compose file of the project"),
    click.Option(["-p", "--project-name"], help="The name of the project"),
    click.Option(["--env-file"], multiple=True, help="The project's variables, instead of .env"),
    click.Option(["--profile"], multiple=True, help="Include the services of a profile"),
    click.Option(["--project-directory"], help="Where the project's relative paths start"),
)


def read_flags(ctx: click.Context, flags: Mapping[str, object]) -> dict[str, object]:
    """Those that were given.  Raises UsageError if the command would ignore them."""
    given = {name: value for name, value in flags.items() if value}
    if given and ctx.invoked_subcommand not in _VERBS:
        flag = next(iter(given)).replace("_", "-")
        raise UsageError(f"--{flag} goes only before these commands: {', '.join(_VERBS)}", 125)
    return given
