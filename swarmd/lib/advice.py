"""The advice that follows an error or a problem: its steps, their text, and their JSON.

The steps of one piece of advice are alternatives, and the safe one comes first.  A remedy that
takes several commands is one step, with the later commands in its field `then`.  Only this module
turns a step into text.
"""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from swarmd.lib.printable import one_line, quote_word

_AS_ADMINISTRATOR = ", as an administrator"


class NextStep(NamedTuple):
    """One remedy.  A step without a command tells the user to wait, or to do something by hand."""

    #: the goal, in the imperative: "restore db.1 from its backup", "wait until h2 is back"
    purpose: str
    #: the command's arguments, the program first
    args: Sequence[str] = ()
    #: what it costs, as a clause: "it loses the later writes"; empty if nothing
    cost: str = ""
    #: whether a service may lose data through this step, or through a step in `then`
    loses_data: bool = False
    #: The host on which the command has to run, or a placeholder such as `ITS_MANAGER` if only the
    #: user knows the host.  If this is empty, the client points the command at the swarm from which
    #: the advice came.
    host: str = ""
    #: whether only an administrator may run the command
    needs_administrator: bool = False
    #: the steps that must follow this one, in order; their own `then` is empty
    then: Sequence[NextStep] = ()

    @property
    def line(self) -> str:
        """The line to paste into a shell; empty if there is none."""
        return " ".join(map(quote_word, self.args))

    @property
    def command(self) -> str:
        """The line with its host in a comment, as in the field `Command` of a problem."""
        return f"{self.line}    # on {quote_word(self.host)}" if self.host else self.line

    @property
    def place(self) -> str:
        """The words that name the host before the line; empty if any client can run it.

        A comment after the line would not do, because an interactive zsh takes it for arguments.
        """
        return f", on {quote_word(self.host)}" if self.host else ""


class Advice(NamedTuple):
    """A cause and its next steps.  `str()` gives both as one text, for clients without steps."""

    cause: str
    steps: Sequence[NextStep] = ()

    def __str__(self) -> str:
        sentences = ". ".join(
            _format_sentence(words, part) for step in self.steps for words, part in list_parts(step)
        )
        if not (self.cause and sentences):
            return self.cause or sentences
        if "\n" in self.cause:
            return f"{self.cause}\n{sentences}"
        return f"{self.cause.removesuffix('.')}. {sentences}"


def format_step(step: NextStep) -> list[str]:
    """Return a terminal's line for each part of a step.  A command ends it, to be easy to copy."""
    first, *later = (
        f"{words}{part.place}: {part.line}" if part.args else words
        for words, part in list_parts(step)
    )
    return [first, *(f"  {line}" for line in later)]


def list_parts(step: NextStep) -> list[tuple[str, NextStep]]:
    """Return the step and those that follow it, each with the words before its command."""
    opening = f"To {step.purpose}" if step.args else step.purpose[:1].upper() + step.purpose[1:]
    later = [
        (f"Then, to {part.purpose}" if part.args else f"Then {part.purpose}", part)
        for part in step.then
    ]
    parts = [(opening, step), *later]
    return [
        (one_line(f"{words} ({part.cost})" if part.cost else words), part) for words, part in parts
    ]


def _format_sentence(words: str, step: NextStep) -> str:
    if not step.args:
        return words
    place = f" on {one_line(step.host)}" if step.host else ""
    return f"{words}, run `{step.line}`{place}"


def join_commands(step: NextStep) -> str:
    """Return all commands of a step as one line for a shell.  They must run on one host."""
    line = " && ".join(part.line for part in (step, *step.then) if part.args)
    return f"{line}  # on {quote_word(step.host)}" if step.host else line


def is_step_command(command: str, steps: Iterable[NextStep]) -> bool:
    """Return whether a problem's command only repeats one of the steps."""
    return any(command in (step.command, join_commands(step)) for step in steps)


def chain_steps(*steps: NextStep) -> NextStep:
    """Return the one step that takes all of these, in this order."""
    first, *later = (part._replace(then=()) for step in steps for part in (step, *step.then))
    return first._replace(loses_data=any(step.loses_data for step in steps), then=tuple(later))


def merge_steps(steps: Iterable[NextStep]) -> list[NextStep]:
    """Return the steps without duplicates, and with the steps that lose data last."""
    unique: dict[tuple[str, ...], NextStep] = {}
    for step in steps:
        commands = tuple(part.command or part.purpose for part in (step, *step.then))
        unique.setdefault(commands, step)
    return sorted(unique.values(), key=lambda step: step.loses_data)


def name_administrator(steps: Iterable[NextStep]) -> list[NextStep]:
    """Append ", as an administrator" to the purpose of each step that needs that role."""
    return [_name_administrator(step) for step in steps]


def _name_administrator(step: NextStep) -> NextStep:
    purpose = step.purpose
    if step.needs_administrator:
        purpose = purpose.removesuffix(_AS_ADMINISTRATOR) + _AS_ADMINISTRATOR
    return step._replace(purpose=purpose, then=tuple(name_administrator(step.then)))


def encode_advice(advice: Advice) -> dict[str, Any]:
    """The fields that the API adds to an error or a problem."""
    return {"Reason": advice.cause, "Steps": [_encode_step(step) for step in advice.steps]}


def _encode_step(step: NextStep) -> dict[str, Any]:
    return {
        "Purpose": step.purpose,
        "Args": list(step.args),
        "Cost": step.cost,
        "LosesData": step.loses_data,
        "Host": step.host,
        "NeedsAdministrator": step.needs_administrator,
        "Then": [_encode_step(part) for part in step.then],
    }


def decode_advice(fields: object) -> Advice | None:
    """Read what `encode_advice` has made.  None if there is none, or it is malformed."""
    match fields:
        case {"Reason": str(cause), "Steps": list(listed)}:
            steps = _decode_steps(listed)
            return None if steps is None else Advice(cause, steps)
    return None


def _decode_steps(listed: object) -> tuple[NextStep, ...] | None:
    if not isinstance(listed, list):
        return None
    steps = tuple(filter(None, map(_decode_step, listed)))
    return steps if len(steps) == len(listed) else None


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
            then = _decode_steps(others.get("Then", []))
            if then is None:
                return None
            return NextStep(purpose, tuple(args), cost, loses_data, host, needs_administrator, then)
    return None
