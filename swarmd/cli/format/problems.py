"""The paragraph of `status` for one incident: what happened, whether to act, and the next steps."""

import re
from collections.abc import Iterator, Sequence

import click

from swarmd.cli.format.tables import Json, age
from swarmd.client.operations import local_time
from swarmd.lib.advice import Advice, decode_advice, format_step, merge_steps
from swarmd.lib.printable import one_line
from swarmd.old_errors import drop_rpc_prefix

_MAX_EFFECTS = 4
_COLOURS = {"critical": "red", "warning": "yellow"}
#: A time as the daemon writes it in a sentence, or a command, which stays as it is.
_TIME_OR_COMMAND = re.compile(r"`[^`]*`|(?<!\S)(?P<time>\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)")


def describe_incident(
    problem: Json, effects: Sequence[Json], now: float, *, is_whole: bool
) -> Iterator[str]:
    """The lines for a problem and those that follow from it, after an empty one."""
    mark = click.style(f"{problem['Severity'].upper():<8}", fg=_COLOURS.get(problem["Severity"]))
    since = f" (began {age(problem['Since'], now).lower()})" if problem["Since"] else ""
    yield f"\n{mark}  {format_headline(problem, since)}"
    shown = effects if is_whole else effects[:_MAX_EFFECTS]
    lines = [_reword(_read_advice(problem).cause)]
    lines += (f"because of it: {_reword(effect['Title'])}" for effect in shown)
    if omitted := len(effects) - len(shown):
        lines.append(f"and {omitted} more effects")
    lines += _list_steps(problem, shown)
    yield from (f"{'':10}{one_line(line)}" for line in lines if line)


def format_headline(problem: Json, remark: str = "") -> str:
    """What happened, with the remark, and whether to act.  An older manager does not say that."""
    verdict = f". {problem['Verdict']}." if problem.get("Verdict") else ""
    return one_line(_reword(f"{problem['Title']}{remark}{verdict}"))


def _list_steps(problem: Json, effects: Sequence[Json]) -> list[str]:
    """One line for each step, and for the problem's command unless a step has it."""
    own = _read_advice(problem).steps
    further = (step for effect in effects for step in _read_advice(effect).steps if step.args)
    steps = merge_steps((*own, *further))
    lines = [format_step(step._replace(purpose=_reword(step.purpose))) for step in steps]
    if any(step.command == problem["Command"] for step in steps):
        return lines
    if own:
        return [*lines, f"more: {problem['Command']}"]
    return [f"next: {problem['Command']}", *lines]


def _read_advice(problem: Json) -> Advice:
    """An older manager has any steps in the sentences of its cause."""
    return decode_advice(problem) or Advice(problem["Cause"])


def _reword(text: str) -> str:
    """The daemon's text for this reader."""
    return _TIME_OR_COMMAND.sub(_localize, drop_rpc_prefix(text))


def _localize(found: re.Match[str]) -> str:
    try:
        return local_time(found["time"]) if found["time"] else found[0]
    except (ValueError, OverflowError):  # a container's words only look like a time
        return found[0]
