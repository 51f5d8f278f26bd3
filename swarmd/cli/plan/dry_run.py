"""`--dry-run`: a command says what it would do, and does none of it."""

from typing import Any

import click

from swarmd.cli.command import Command, Session
from swarmd.errors import InvalidArgumentError


def plannable(command: Command) -> Command:
    """Add `--dry-run` to a command, and `--json` for machine-readable output of it."""
    run = command.callback
    assert run is not None

    def run_or_plan(session: Session, args: list[str], /, **flags: Any) -> object:
        is_dry = flags.pop("dry_run")
        is_json = flags.pop("json")
        if not is_dry:
            if is_json:
                raise InvalidArgumentError("--json requires --dry-run")
            return run(session, args, **flags)
        from swarmd.cli.plan.run import plan  # noqa: PLC0415 - only a dry run needs it

        if "detach" in flags:
            flags["detach"] = True  # there is nothing to wait for
        return plan(session, lambda planning: run(planning, args, **flags), is_json=is_json)

    command.callback = run_or_plan
    command.params += [
        click.Option(
            ["--dry-run"], is_flag=True, help="Show what would change, without changing it"
        ),
        click.Option(["--json"], is_flag=True, help="With --dry-run: print the plan as JSON"),
    ]
    return command
