"""Defines the calls that the agent makes to the leader's dispatcher, as a Protocol.

The dispatcher is the part of the leader that assigns tasks to nodes.  The daemon implements the
Protocol with calls between nodes; tests implement it in memory.  Every method raises the leader's
SwarmError, or ConnectionError if the connection broke.  Either error ends the session, and the
agent reconnects.
"""

from collections.abc import AsyncIterator
from typing import Protocol

from swarmd.errors import SwarmError
from swarmd.model.assignment import (
    Assignments,
    Heartbeat,
    LogBatch,
    LogReceipt,
    LogSubscription,
    PayloadData,
    PayloadRequest,
    SessionMessage,
    SessionRequest,
    StatusReport,
)
from swarmd.model.node import NodeDescription

#: The errors that end a session; any other is a bug.
SESSION_ENDS = (SwarmError, ConnectionError, TimeoutError)


class DispatcherClient(Protocol):
    """One connection to the leader."""

    def open(self, request: SessionRequest) -> AsyncIterator[SessionMessage]:
        """Register the node, and stream the session's messages until it ends.

        The first message has the session's id.
        """
        ...

    async def heartbeat(self, beat: Heartbeat) -> bool:
        """Prolong the session and report the node's health.

        Returns True if the leader answers `STAYS_UP`: it has not marked the node as down, and will
        wait for the task that the node is stopping (`Heartbeat.is_stopping`).
        """
        ...

    async def goodbye(self, beat: Heartbeat) -> None:
        """Announce that the agent is stopping and intends to come back."""
        ...

    def assignments(self, session_id: str) -> AsyncIterator[Assignments]:
        """Stream this node's assignments: a complete set, then differences."""
        ...

    async def report(self, report: StatusReport) -> None:
        """Report task statuses, and return once they are committed."""
        ...

    async def payload(self, request: PayloadRequest) -> PayloadData:
        """Fetch a secret or config of a local task.  Raises NotFoundError if it was removed."""
        ...

    async def describe(self, description: NodeDescription) -> None:
        """Send the node's description, which has changed since it registered."""
        ...

    def log_subscriptions(self, session_id: str) -> AsyncIterator[LogSubscription]:
        """Stream log subscriptions as they start, change and end."""
        ...

    async def publish_logs(self, batch: LogBatch) -> LogReceipt:
        """Send a batch of logs.  One without a number waits until the reader has room."""
        ...

    async def close(self) -> None:
        """Close the client.  Idempotent, and never raises."""
        ...
