"""Advice as data: the next steps of an error or a problem, their words, and their JSON.

Steps are alternatives, and the safe one comes first.  Nothing else words a step.
"""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from swarmd.lib.printable import one_line, quote_word

_AS_ADMINISTRATOR = ", as an administrator"


class NextStep(NamedTuple):
    """One way on.  Without a command it is a wait, or work by hand."""

    #: what it achieves, as an order: "restore db.1 from its backup", "wait until h2 is back"
    purpose: str
    #: the command's arguments, the program first
    args: Sequence[str] = ()
    #: what it costs, as a clause: "it loses the later writes"; empty if nothing
    cost: str = ""
    #: afterwards a service lacks data that it once had, or may
    loses_data: bool = False
    #: the command has to run on this host
    host: str = ""
    #: no other role may run the command
    needs_administrator: bool = False

    @property
    def command(self) -> str:
        """The line to paste into a shell; empty if there is none."""
        line = " ".join(map(quote_word, self.args))
        return f"{line}    # on {quote_word(self.host)}" if self.host else line


class Advice(NamedTuple):
    """A cause and its next steps.  `str()` makes the whole text, for readers that know no steps."""

    cause: str
    steps: Sequence[NextStep] = ()

    def __str__(self) -> str:
        sentences = ". ".join(map(_format_sentence, self.steps))
        if not (self.cause and sentences):
            return self.cause or sentences
        if "\n" in self.cause:
            return f"{self.cause}\n{sentences}"
        return f"{self.cause.removesuffix('.')}. {sentences}"


def format_step(step: NextStep) -> str:
    """One line for a terminal.  The command ends it, so that it is easy to copy."""
    return f"{introduce_step(step)}: {step.command}" if step.args else introduce_step(step)


def introduce_step(step: NextStep) -> str:
    """The words of a step without its command."""
    words = f"To {step.purpose}" if step.args else step.purpose[:1].upper() + step.purpose[1:]
    return one_line(f"{words} ({step.cost})" if step.cost else words)


def _format_sentence(step: NextStep) -> str:
    if not step.args:
        return introduce_step(step)
    place = f" on {one_line(step.host)}" if step.host else ""
    return f"{introduce_step(step)}, run `{step._replace(host='').command}`{place}"


def merge_steps(steps: Iterable[NextStep]) -> list[NextStep]:
    """The steps of several causes: each command once, and those that lose data last."""
    unique: dict[str, NextStep] = {}
    for step in steps:
        unique.setdefault(step.command or step.purpose, step)
    return sorted(unique.values(), key=lambda step: step.loses_data)


def name_administrator(steps: Iterable[NextStep]) -> list[NextStep]:
    """The steps for a reader who may be no administrator: those that need one say so."""
    return [
        step._replace(purpose=step.purpose.removesuffix(_AS_ADMINISTRATOR) + _AS_ADMINISTRATOR)
        if step.needs_administrator
        else step
        for step in steps
    ]


def encode_advice(advice: Advice) -> dict[str, Any]:
    """The fields that the API adds to an error or a problem."""
    steps = [
        {
            "Purpose": step.purpose,
            "Args": list(step.args),
            "Cost": step.cost,
            "LosesData": step.loses_data,
            "Host": step.host,
            "NeedsAdministrator": step.needs_administrator,
        }
        for step in advice.steps
    ]
    return {"Reason": advice.cause, "Steps": steps}


def decode_advice(fields: object) -> Advice | None:
    """Read what `encode_advice` has made.  None if an older daemon sent none, or it is malformed."""
    match fields:
        case {"Reason": str(cause), "Steps": list(listed)}:
            steps = tuple(filter(None, map(_decode_step, listed)))
            return Advice(cause, steps) if len(steps) == len(listed) else None
    return None


def _decode_step(fields: object) -> NextStep | None:
    match fields:
        case {
            "Purpose": str(purpose),
            "Args": list(args),
            "Cost": str(cost),
            "LosesData": bool(loses_data),
            "Host": str(host),
            **others,
        } if all(isinstance(word, str) for word in args):
            needs_administrator = others.get("NeedsAdministrator") is True
            return NextStep(purpose, tuple(args), cost, loses_data, host, needs_administrator)
    return None
