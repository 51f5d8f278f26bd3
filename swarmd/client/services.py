"""Reads a service's spec, and the warnings about it."""

from swarmd.client.http import Json
from swarmd.lib.printable import in_lines, one_line
from swarmd.model.settings import SCHEDULE


def is_scheduled(spec: Json) -> bool:
    """Whether it is a job with a schedule.  Waiting for its next run could take days."""
    return bool((spec.get("Labels") or {}).get(SCHEDULE))


def warnings_of(answer: object, warning: str, *, about: str = "") -> list[str]:
    """The warnings of a create's or update's answer, and the client's own if there is one.

    A command that writes several services gives `about`, the name that each warning must show.
    """
    warnings = answer.get("Warnings") if isinstance(answer, dict) else None
    named = (
        f"service {about}: {text}" if about and about not in text.split() else text
        for text in warnings or ()
    )
    lines = [one_line(text) for text in named]
    if warning:
        lines.append(in_lines(warning))
    return lines
