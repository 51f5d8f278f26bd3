"""`python -m tools.reference` writes docs/reference/commands.md, and the table in docs/reference/settings.md."""

import inspect
import re
from collections.abc import Iterator
from pathlib import Path

import click

from swarmd.cli.command import LazyGroup
from swarmd.cli.help.overlaps import OVERLAPS, find_overlaps
from swarmd.cli.help.page import DURATION_NOTE, group_commands, group_options, list_examples
from swarmd.cli.main import root
from swarmd.model.settings import ENCRYPT_DATA, SETTINGS, STICKY

PAGE = Path(__file__).parents[1] / "docs/reference/commands.md"
SETTINGS_PAGE = PAGE.with_name("settings.md")

_INTRODUCTION = f"""\
<!-- Written by `python -m tools.reference`. To change it, change the command's help. -->
# Commands

Every command of `swarmd`, with its flags. `swarmd COMMAND --help` prints the same. Where commands overlap, see [which to use](#which-command-to-use).

Flags are read as the docker CLI reads them: `-dq`, `-p80:80` and `--detach=false` work. A flag with `…` may be repeated.
{DURATION_NOTE}
The exit status is 0 for success, 125 for a wrong flag, 130 after Ctrl-C and 1 for other errors, unless a command says otherwise."""


def page() -> str:
    """The whole reference, as Markdown."""
    commands = _blocks(click.Context(root, info_name="swarmd"))
    return "\n\n".join([_INTRODUCTION, *commands, *_overlap_blocks()]) + "\n"


#: Switches whose absence is not the same as "no".
_UNSET = {ENCRYPT_DATA: "unless both are private", STICKY: "if the slot has data"}


def settings_page() -> str:
    """The page of settings, with its one table written from `SETTINGS`."""
    rows = ["| label | of | flag | means | default |", "|---|---|---|---|---|"]
    for one in SETTINGS.values():
        flag = f"`{one.flag}`" if one.has_flag else ""
        default = one.default or _UNSET.get(one.label, "no" if one.type.flag == "switch" else "")
        text = _escaped(one.help).replace("|", r"\|")
        cells = (f"`{one.label}`", one.of, flag, text, default)
        rows.append(f"| {' | '.join(cells)} |")
    return re.sub(r"(?m)(^\|.*\n)+", lambda _: "\n".join(rows) + "\n", SETTINGS_PAGE.read_text())


def _blocks(ctx: click.Context, summary: str = "", aliases: str = "") -> Iterator[str]:
    """The section of a command, then those of its subcommands."""
    command = ctx.command
    path = ctx.command_path
    yield f"{'#' * max(2, len(path.split()))} {path}"
    if not command.add_help_option:  # it hands all its arguments on
        yield f"    {path} [ARG...]"
        yield f"{summary}. It takes the arguments of `docker {command.name}`: see [containers.md](containers.md)."
        return
    yield "    " + " ".join([path, *command.collect_usage_pieces(ctx)])
    yield from map(_escaped, inspect.cleandoc(command.help or summary).split("\n\n"))
    if aliases:
        yield f"Also: {aliases}."
    if headings := find_overlaps(path.removeprefix("swarmd ")):
        links = (f"[{heading.lower()}](#{_anchor(heading)})" for heading in headings)
        yield f"Compare the {' and the '.join(links)}."
    if examples := list_examples(ctx):
        yield "Examples:"
        yield "\n".join(f"    {example}" for example in examples)
    for heading, options in group_options(ctx).items():
        if rows := [_flag_row(ctx, option) for name, option in options.items() if name != "help"]:
            yield "\n".join([f"| {heading} | Meaning |", "|---|---|", *rows])
    if isinstance(command, LazyGroup):
        yield from _subcommands(ctx, command)


def _subcommands(ctx: click.Context, group: LazyGroup) -> Iterator[str]:
    summaries = group.summaries()
    anchor = _anchor(ctx.command_path)
    for heading, commands in group_commands(ctx, summaries).items():
        rows = (f"| [{name}](#{anchor}-{name}) | {text} |" for name, text in commands.items())
        yield "\n".join([f"| {heading} | Purpose |", "|---|---|", *rows])
    for name, summary in summaries.items():
        command = group.get_command(ctx, name)
        assert command is not None
        aliases = ", ".join(f"`{ctx.command_path} {alias}`" for alias in group.aliases_of(name))
        yield from _blocks(click.Context(command, ctx, name), summary, aliases)


def _overlap_blocks() -> Iterator[str]:
    yield "## Which command to use"
    for heading, uses in OVERLAPS.items():
        rows = ["| Command | When |", "|---|---|"]
        for words, use in uses.items():
            anchor = _anchor(f"swarmd {words.partition(' --')[0]}")
            rows.append(f"| [`swarmd {words}`](#{anchor}) | {_escaped(use)} |")
        yield f"### {heading}"
        yield "\n".join(rows)


def _anchor(heading: str) -> str:
    return heading.lower().replace(" ", "-")


def _flag_row(ctx: click.Context, option: click.Option) -> str:
    record = option.get_help_record(ctx)
    assert record is not None
    names, text = record
    default = option.default
    if isinstance(default, str | int) and default and "default" not in text:
        text += f" (default {str(default).lower() if default is True else default})"
    row = f"`{names}`{' …' if option.multiple else ''}", _escaped(text)
    cells = " | ".join(cell.replace("|", r"\|") for cell in row)
    return f"| {cells} |"


def _escaped(text: str) -> str:
    """Help as one line of Markdown.  What stands in backticks stays."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [re.sub(r"([\\<*~$]|(?<!\w)_)", r"\\\1", part) for part in parts[::2]]
    return "`".join(parts)


if __name__ == "__main__":
    PAGE.write_text(page())
    SETTINGS_PAGE.write_text(settings_page())
