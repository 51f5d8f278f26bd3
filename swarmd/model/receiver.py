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
    """A problem that was reported to a receiver, and not yet reported as resolved."""

    title: str
    since: Timestamp
    #: if this changes while the problem's key stays, a new incident begins
    #: (`health.problem.Problem`)
    occasion: int = 0
    severity: Severity = Severity.WARNING
    stack: str = ""
    service_id: str = ""
    node_id: str = ""


class Notice(Record, frozen=True, kw_only=True):
    """A message about the start or end of an incident, kept until it is delivered.

    It does not store log lines.
    """

    #: the problem's key
    key: str
    #: None if the notice says that the problem is resolved
    severity: Severity | None
    title: str
    lines: tuple[str, ...] = ()
    #: the task whose last log lines are sent with the notice
    task_id: str = ""


class Receiver(Record, frozen=True, kw_only=True):
    """A recipient of notifications about problems.  `sealed` is its encrypted address."""

    #: the id under which `key` is stored; each new key gets a new id
    id: str
    name: str
    #: the kind of service behind the address, such as "ntfy"
    service: str = ""
    sealed: bytes = b""
    key: bytes = b""
    #: the lowest severity that is reported to it
    severity: Severity = Severity.WARNING
    #: the stacks whose problems it gets; empty for the whole swarm
    stacks: tuple[str, ...] = ()
    log_lines: int = 0
    #: the prefix of each title, which tells swarms apart
    prefix: str = ""
    #: nanoseconds between two heartbeats; a receiver of heartbeats gets nothing else
    heartbeat: int = 0
    muted_until: Timestamp = 0
    #: the open incidents, by the problem's key
    incidents: Mapping[str, Incident] = {}
    #: the notices that are not delivered yet, oldest first
    outbox: tuple[Notice, ...] = ()
    #: why the last message was not delivered; empty if it was
    problem: str = ""

    def __repr__(self) -> str:
        return f"Receiver({self.id}, {self.name})"
