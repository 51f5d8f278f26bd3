"""Receivers of notifications, and what each of them has been told."""

from collections.abc import Mapping
from enum import StrEnum

from swarmd.model.base import Record
from swarmd.ports import Timestamp


class Severity(StrEnum):
    """How bad a problem is."""

    WARNING = "warning"
    CRITICAL = "critical"


class Incident(Record, frozen=True, kw_only=True):
    """A problem of which a receiver was told, and which has had no all-clear."""

    title: str
    since: Timestamp
    #: see `problems.problem.Problem`
    occasion: int = 0
    severity: Severity = Severity.WARNING
    stack: str = ""
    service_id: str = ""
    node_id: str = ""


class Notice(Record, frozen=True, kw_only=True):
    """The start or the end of an incident, until a receiver has got it.  It has no log lines."""

    #: of the problem
    key: str
    #: None for an all-clear
    severity: Severity | None
    title: str
    lines: tuple[str, ...] = ()
    #: whose last log lines belong to it
    task_id: str = ""


class Receiver(Record, frozen=True, kw_only=True):
    """Somebody who is told of problems.  The address is sealed like a secret's data."""

    #: new with each `key`, which is stored under it
    id: str
    name: str
    #: what the address leads to, such as "ntfy"
    service: str = ""
    sealed: bytes = b""
    key: bytes = b""
    #: the least that it is told of
    severity: Severity = Severity.WARNING
    #: empty for the whole swarm
    stacks: tuple[str, ...] = ()
    log_lines: int = 0
    #: of each title; it tells swarms apart
    prefix: str = ""
    #: nanoseconds between two heartbeats; such a receiver gets nothing else
    heartbeat: int = 0
    muted_until: Timestamp = 0
    #: by the problem's key
    incidents: Mapping[str, Incident] = {}
    #: oldest first
    outbox: tuple[Notice, ...] = ()
    #: why the last message has not arrived; empty once one has
    problem: str = ""

    def __repr__(self) -> str:
        return f"Receiver({self.id}, {self.name})"
