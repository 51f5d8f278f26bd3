"""Notes: what a compose file says and swarmd does not do, and why."""

from dataclasses import dataclass
from enum import StrEnum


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
        place = f"{self.file}:{self.line}: "
        if not self.key:
            return f"{place}{self.text}"
        where = f"service {self.service}: " if self.service else ""
        return f"{place}{where}{self.key} ({self.severity}): {self.text}"
