"""`--dry-run`: a command says what it would do, and does none of it."""

from collections.abc import Mapping
from typing import Any

import click

from swarmd.cli.command import Command, Session, switch
from swarmd.errors import InvalidArgumentError
lazy from swarmd.cli.plan.run import plan

_VALUES_HELP = "Show the values of variables, commands, labels and options, which may be passwords"
show_values_flag = switch("--show-values", text=_VALUES_HELP)


def check_values_flag(flags: Mapping[str, Any]) -> None:
    """Refuse --show-values for a command that shows no fields without --dry-run."""
    if flags["show_values"] and not flags["dry_run"]:
        raise InvalidArgumentError("--show-values requires --dry-run")


def plannable(command: Command) -> Command:
    """Add `--dry-run` to a command, and the flags that shape its output."""
    run = command.callback
    assert run is not None

    def run_or_plan(session: Session, args: list[str], /, **flags: Any) -> object:
        check_values_flag(flags)
        with_values = flags.pop("show_values")
        is_dry = flags.pop("dry_run")
        is_json = flags.pop("json")
        if not is_dry:
            if is_json:
                raise InvalidArgumentError("--json requires --dry-run")
            return run(session, args, **flags)
        if "detach" in flags:
            flags["detach"] = True  # there is nothing to wait for
        return plan(
            session,
            lambda planning: run(planning, args, **flags),
            is_json=is_json,
            with_values=with_values,
        )

    command.callback = run_or_plan
    command.params += [
        click.Option(
            ["--dry-run"], is_flag=True, help="Show what would change, without changing it"
        ),
        click.Option(["--json"], is_flag=True, help="With --dry-run: print the plan as JSON"),
        click.Option(["--show-values"], is_flag=True, help=_VALUES_HELP),
    ]
    return command
