"""Finds stacks that are not removed although they have a TTL (time to live).  Pure."""

from collections.abc import Iterator

from swarmd.health.problem import Problem, Topic
from swarmd.model.cluster import HOUR
from swarmd.ports import Timestamp
from swarmd.stacks.expiring import is_suspended
from swarmd.store.view import View


def find_stalled_expiries(view: View, now: Timestamp) -> Iterator[Problem]:
    """Yield a warning for each TTL that is suspended, and each removal that takes over an hour."""
    for stack, expiry in view.expiries().items():
        if view.cluster and is_suspended(view, expiry):
            title = f"the TTL of stack {stack} is suspended"
            since = view.cluster.restored_at
            cause = "the swarm was restored or recovered. Give the stack its TTL again, or none"
        elif expiry.has_expired and now > expiry.counted_at + HOUR:
            title = f"the expired stack {stack} is not removed yet"
            since = expiry.counted_at
            cause = "a node is away, or cannot delete a volume, which the leader then logs"
        else:
            continue
        yield Problem(
            key=f"expiry/{stack}",
            topic=Topic.EXPIRY,
            title=title,
            cause=cause,
            command="swarmd stack ls",
            since=since,
            stack=stack,
        )
