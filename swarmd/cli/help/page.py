"""Arranges a command's flags, subcommands and examples, for `--help` and docs/reference/commands.md."""

from collections.abc import Mapping

import click

from swarmd.cli.help.examples import EXAMPLES
from swarmd.cli.help.headings import COMMAND_HEADINGS, OPTION_HEADINGS
from swarmd.cli.help.overlaps import find_overlaps

DURATION_NOTE = "A DURATION has a unit, as in 500ms, 90s or 1h30m."


def write_sections(
    ctx: click.Context, formatter: click.HelpFormatter, summaries: Mapping[str, str]
) -> None:
    """Write all that follows the description.  `summaries` describes the subcommands, by name."""
    if not summaries:
        _write_examples(ctx, formatter)
    for heading, commands in group_commands(ctx, summaries).items():
        with formatter.section(heading):
            formatter.write_dl(list(commands.items()))
    takes_duration = False
    for heading, options in group_options(ctx).items():
        rows = [row for option in options.values() if (row := option.get_help_record(ctx))]
        takes_duration |= any(names.endswith(" DURATION") for names, _ in rows)
        with formatter.section(heading):
            formatter.write_dl(rows)
    if takes_duration:
        formatter.write(f"\n{DURATION_NOTE}\n")
    for heading, uses in find_overlaps(_canonical_path(ctx)).items():
        with formatter.section(heading):
            formatter.write_dl([(f"swarmd {words}", use) for words, use in uses.items()])
    if summaries:
        _write_examples(ctx, formatter)  # Last: help2man treats all later text as examples.
        formatter.write(f"\nRun '{ctx.command_path} COMMAND --help' for more about a command.\n")


def _write_examples(ctx: click.Context, formatter: click.HelpFormatter) -> None:
    if examples := list_examples(ctx):
        with formatter.section("Examples"):
            for example in examples:
                formatter.write(f"  $ {example}\n")  # a wrapped line could not be pasted


def list_examples(ctx: click.Context) -> tuple[str, ...]:
    """Return the command's examples, as whole command lines."""
    return EXAMPLES.get(_canonical_path(ctx), ())


def group_commands(ctx: click.Context, summaries: Mapping[str, str]) -> dict[str, dict[str, str]]:
    """Return the summaries of the subcommands by heading and name."""
    return _group(summaries, COMMAND_HEADINGS.get(_canonical_path(ctx), {}), "Commands")


def group_options(ctx: click.Context) -> dict[str, dict[str, click.Option]]:
    """Return the visible flags by heading and long name."""
    options = {
        max(param.opts, key=len).lstrip("-"): param
        for param in ctx.command.get_params(ctx)
        if isinstance(param, click.Option) and not param.hidden
    }
    return _group(options, OPTION_HEADINGS.get(_canonical_path(ctx), {}), "Options")


def _canonical_path(ctx: click.Context) -> str:
    """Return the words after `swarmd`, with each alias replaced by its command's name."""
    return f"{_canonical_path(ctx.parent)} {ctx.command.name}".lstrip() if ctx.parent else ""


def _group[Entry](
    entries: Mapping[str, Entry], headings: Mapping[str, str], default_heading: str
) -> dict[str, dict[str, Entry]]:
    remaining = dict(entries)
    groups: dict[str, dict[str, Entry]] = {}
    for heading, patterns in headings.items():
        for pattern in patterns.split():
            if pattern.endswith("*"):
                prefix = pattern[:-1]
                names = sorted(name for name in remaining if name.startswith(prefix))
            else:
                names = [pattern] if pattern in remaining else []
            for name in names:
                groups.setdefault(heading, {})[name] = remaining.pop(name)
    if remaining:
        last_heading = f"Other {default_heading.lower()}" if groups else default_heading
        groups[last_heading] = remaining
    return groups
