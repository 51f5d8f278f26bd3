"""Decides when saved plans, revisions of removed stacks and retired networks are deleted.  Pure.

A retired network is one that a stack's rollback has dropped, but could not remove yet because
containers were still attached to it.
"""

from collections.abc import Iterator, Sequence

from swarmd.api.writes import network as decide_network
from swarmd.errors import PreconditionError
from swarmd.model.deployment.stack import EXPIRE, StackRevision
from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.stacks.content import is_empty_at, revisions
from swarmd.stacks.recording import Author, purged, recorded
from swarmd.store.entry import Change, Delete, Kind
from swarmd.store.view import View

#: How long the revisions of a removed stack are kept.
REMOVED_FOR = 7 * 86_400 * SECOND
#: How many removed stacks keep their revisions.
REMOVED_STACKS = 20


def cleanup(view: View, now: Timestamp) -> Sequence[Change]:
    """Return the next deletions that are due.  Call it again until there are none."""
    if expired := [plan.id for plan in view.plans().values() if plan.expires_at <= now]:
        return [Delete(kind=Kind.PLAN, id=identity) for identity in expired]
    for last, network_id in _list_retired_networks(view):
        try:
            changes = decide_network.remove(network_id)(view, now)
        except PreconditionError:
            continue  # a container still uses it
        return recorded(view, changes, now, Author(last.principals[0], last.deployment))
    removed = _list_removed(view)
    expired = [stack for _, stack in removed if revisions(view, stack)[-1].action == EXPIRE]
    if expired and len(removed) > REMOVED_STACKS:
        # Stacks whose TTL ran out go first, so that they displace no stack that a user removed.
        return purged(view, expired[0])
    if not removed:
        return ()
    removed_at, oldest_stack = removed[0]
    if len(removed) > REMOVED_STACKS or removed_at + REMOVED_FOR <= now:
        return purged(view, oldest_stack)
    return ()


def find_next_expiry(view: View) -> Timestamp | None:
    """Return when `cleanup` will next have work if nothing else changes, or None for never."""
    times = [plan.expires_at for plan in view.plans().values()]
    times += [removed_at + REMOVED_FOR for removed_at, _ in _list_removed(view)]
    return min(times, default=None)


def _list_removed(view: View) -> list[tuple[Timestamp, str]]:
    """List the removed stacks, each after the time of its removal, oldest first."""
    last_revisions = _list_last_revisions(view)
    return sorted((last.changed_at, last.stack) for last in last_revisions if _is_empty(view, last))


def _list_retired_networks(view: View) -> list[tuple[StackRevision, str]]:
    """List the networks that rollbacks have yet to remove, as (stack's last revision, id)."""
    return [
        (last, network_id)
        for last in _list_last_revisions(view)
        for network_id in last.retired_networks
        if view.network(network_id)
    ]


def _list_last_revisions(view: View) -> Iterator[StackRevision]:
    return (revisions(view, stack)[-1] for stack in view.stacks())


def _is_empty(view: View, last: StackRevision) -> bool:
    """Return whether the stack had objects, and its last revision has none left."""
    if last.stack in view.stacks_with_services():
        return False
    has_removals = not all(version.object_id for version in view.stack_objects(last.stack).values())
    return has_removals and is_empty_at(view, last.stack, last.number)
