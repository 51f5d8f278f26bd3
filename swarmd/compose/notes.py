"""Notes: what a compose file says and swarmd does not do, and why.  Also the kinds of a plan's lines."""

import re
from dataclasses import dataclass
from enum import StrEnum
from typing import Self

from swarmd.lib.printable import one_line


class Severity(StrEnum):
    """How the deployed service differs from what was written."""

    #: has no meaning in a swarm, or none here; the service runs as it would without the key
    IGNORED = "ignored"
    #: would change the container, but services of a swarm cannot have it (Docker's list)
    UNSUPPORTED = "unsupported"
    #: Docker's list of keys that are only accepted for old files
    DEPRECATED = "deprecated"
    #: the whole service is not deployed
    LEFT_OUT = "left out"
    #: invalid YAML whose meaning is clear, so it was repaired
    CORRECTED = "corrected"
    #: used as written, but probably a mistake
    DOUBTFUL = "doubtful"
    #: used as Docker's stacks use it, and Compose would do something else
    DIFFERENT = "not as in Compose"


@dataclass(frozen=True, slots=True)
class Note:
    """A remark on a key or line that has no effect, or a different one than in other tools."""

    severity: Severity
    file: str
    #: counted from 1
    line: int
    #: short name; empty for keys outside services
    service: str
    #: dotted, below the service if there is one; empty for a line
    key: str
    #: why
    text: str

    def __str__(self) -> str:
        return self._format(f"{self.key} ({self.severity})")

    def describe(self) -> str:
        """For a project's plan: without an item's number, or a severity that the text implies."""
        key = re.sub(r"\.\d+$", "", self.key)
        return self._format(
            key if self.severity is Severity.DOUBTFUL else f"{key} ({self.severity})"
        )

    def _format(self, subject: str) -> str:
        place = f"{self.file}:{self.line}: "
        if not self.key:
            return f"{place}{self.text}"
        where = f"service {self.service}: " if self.service else ""
        return f"{place}{where}{subject}: {self.text}"


class Risk(str):
    """A line of a plan that is shown first, with the warnings."""

    __slots__ = ()


class Remark(str):
    """A line of a plan that needs --verbose.

    Attributes:
        brief: what stands for it otherwise, if anything.
        item: remarks that have one share a line, with their `brief` as its heading.
    """

    brief: str
    item: str

    def __new__(cls, text: str, brief: str = "", item: str = "") -> Self:
        """`text` is the whole line."""
        remark = super().__new__(cls, text)
        remark.brief, remark.item = brief, item
        return remark


def indent(line: str) -> str:
    """A line of a plan, indented and safe to print.  A remark stays one."""
    text = one_line(f"  {line}")
    if isinstance(line, Remark):
        return Remark(text, line.brief and indent(line.brief), one_line(line.item))
    return text
