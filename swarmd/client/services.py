"""Reads a service's spec, and the warnings about it."""

from swarmd.client.http import Json
from swarmd.lib.printable import in_lines, one_line
from swarmd.model.settings import SCHEDULE


def is_scheduled(spec: Json) -> bool:
    """Whether it is a job with a schedule.  Waiting for its next run could take days."""
    return bool((spec.get("Labels") or {}).get(SCHEDULE))


def warnings_of(answer: object, warning: str) -> list[str]:
    """The warnings of a create's or update's answer, and the client's own if there is one."""
    warnings = answer.get("Warnings") if isinstance(answer, dict) else None
    return [*map(one_line, warnings or ()), *([in_lines(warning)] if warning else ())]
