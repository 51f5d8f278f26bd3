"""Formats one incident for `swarmd status`: what happened, whether to act, and the next steps.

An *incident* is a problem that no other problem has caused.  Its *effects* are the problems that it
has caused.
"""

import re
from collections.abc import Iterator, Sequence

import click

from swarmd.cli.format.tables import Json, age
from swarmd.client.operations import local_time
from swarmd.lib.advice import Advice, decode_advice, format_step, is_step_command, merge_steps
from swarmd.lib.printable import one_line
from swarmd.old_errors import drop_rpc_prefix

_MAX_EFFECTS = 4
_COLOURS = {"critical": "red", "warning": "yellow"}
#: Matches a time in the daemon's text, or a quoted command, whose times must not be changed.
_TIME_OR_COMMAND = re.compile(r"`[^`]*`|(?<!\S)(?P<time>\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)")


def describe_incident(
    problem: Json, effects: Sequence[Json], now: float, *, is_whole: bool
) -> Iterator[str]:
    """Yield an empty line, and then the lines for a problem and its effects."""
    mark = click.style(f"{problem['Severity'].upper():<8}", fg=_COLOURS.get(problem["Severity"]))
    since = f" (began {age(problem['Since'], now).lower()})" if problem["Since"] else ""
    yield f"\n{mark}  {format_headline(problem, since)}"
    shown = effects
    if len(effects) > _MAX_EFFECTS and not is_whole:
        shown = sorted(effects, key=lambda effect: not _read_advice(effect).steps)[:_MAX_EFFECTS]
    lines = [_reword(_read_advice(problem).cause)]
    lines += (f"because of it: {_reword(_describe_effect(effect))}" for effect in shown)
    if omitted := len(effects) - len(shown):
        lines.append(f"and {omitted} more effects")
    lines += _list_steps(problem, shown)
    yield from (f"{'':10}{one_line(line)}" for line in lines if line)


def _describe_effect(effect: Json) -> str:
    """Return an effect's title.  A fail-over adds its reason, which its incident does not give."""
    reason, _, _ = _read_advice(effect).cause.partition(". ")
    is_explained = reason and effect.get("Kind") == "failover"
    return f"{effect['Title']}: {reason}" if is_explained else str(effect["Title"])


def format_headline(problem: Json, remark: str = "") -> str:
    """Return the problem's title, followed by `remark` and any verdict on whether to act."""
    verdict = f". {problem['Verdict']}." if problem.get("Verdict") else ""
    return one_line(_reword(f"{problem['Title']}{remark}{verdict}"))


def _list_steps(problem: Json, effects: Sequence[Json]) -> list[str]:
    """Return a line for each suggested step, and for the problem's `Command` if no step has it."""
    own_steps = _read_advice(problem).steps
    effect_commands = (
        step for effect in effects for step in _read_advice(effect).steps if step.args
    )
    steps = merge_steps((*own_steps, *effect_commands))
    reworded = [step._replace(purpose=_reword(step.purpose)) for step in steps]
    lines = [line for step in reworded for line in format_step(step)]
    if is_step_command(problem["Command"], steps):
        return lines
    line, _, host = problem["Command"].partition("  # on ")
    place = f", on {host}" if host else ""  # see `NextStep.place`
    if own_steps:
        return [*lines, f"more{place}: {line.rstrip()}"]
    return [f"next{place}: {line.rstrip()}", *lines]


def _read_advice(problem: Json) -> Advice:
    """Return a problem's cause and steps."""
    return decode_advice(problem) or Advice(problem["Cause"])


def _reword(text: str) -> str:
    """Show the times in the daemon's text as local times, and drop any RPC prefix."""
    return _TIME_OR_COMMAND.sub(_localize, drop_rpc_prefix(text))


def _localize(match: re.Match[str]) -> str:
    try:
        return local_time(match["time"]) if match["time"] else match[0]
    except ValueError, OverflowError:  # A container's output may only look like a time.
        return match[0]
