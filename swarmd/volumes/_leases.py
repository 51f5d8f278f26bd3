"""Computes until when a slot may still run on a home that is down.  Pure.

A *slot* is one replica of a service, and its *home* is the node with its data.  A *lease* is the
time for which the home may run the slot without hearing from the leader.  When the lease ends, the
home *fences* the slot: it cuts the slot off from the network.

A node that seems to be down may only have lost the leader, and then serves clients until its lease
ends.  So no operation gives the slot another home before that time.

If a user removes the node, or restores the swarm without it, the user declares that its host is
off.  The leader then no longer waits for a long lease, which could keep a site down for hours.  It
still waits if the lease ends soon enough (`Lease.is_short`).
"""

from swarmd.dispatcher.control.homes import LEASE_MARGIN, leases_on
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.model.node import Node, NodeState
from swarmd.model.node_steps import advise_removing
from swarmd.model.settings import home_label
from swarmd.model.storage.homes import Lease
from swarmd.model.storage.operation import Action, Operation
from swarmd.ports import Timestamp
from swarmd.store.homes import homes_of, is_down_since_restore
from swarmd.store.view import View
from swarmd.volumes.lookups import name_of
from swarmd.wire.times import rfc3339

_REHOMING_ACTIONS = (Action.RESTORE, Action.IMPORT)


def find_confirmed_fence(view: View, label: str, home: Node) -> Lease | None:
    """Return the slot's lease if the home has confirmed that it enforces the lease, or None."""
    record = view.failovers().get(label)
    return record.find_enforced_lease(home) if record else None


def is_source_fenced(view: View, restore: Operation) -> bool:
    """Return whether the former home was fenced before this restore of a mirror began."""
    if restore.is_failover:
        return True
    source = view.node(restore.source)
    if source is None or is_down_since_restore(view, source):
        return False
    fence = find_confirmed_fence(view, home_label(restore.service, restore.slot), source)
    if fence is None:
        return False
    lease_end = _find_lease_end(view, restore)
    return 0 < lease_end <= restore.since


def describe_lease_wait(view: View, operation: Operation, now: Timestamp) -> str:
    """Say why the operation must not give its slot another home yet, or return "" if it may."""
    end = _find_lease_end(view, operation)
    if end <= now:
        return ""
    label = home_label(operation.service, operation.slot)
    homes = homes_of(view, label)
    host = name_of(homes[0]) if homes else view.losses()[label].hostname
    text = f"{host} may still run {operation.subject} until its lease ends at {rfc3339(end)[:19]}Z"
    lease = _find_awaited_lease(view, label, homes[0]) if homes else None
    if lease is None or lease.is_short:
        return text
    loss = "its other services start empty unless they have a backup or a mirror"
    shortcut = chain_steps(
        NextStep(f"to go on sooner, make sure that {host} is off for good"),
        advise_removing(homes[0].id, host, is_manager=bool(homes[0].member), loss=loss),
    )
    return str(Advice(text, (shortcut,)))


def find_next_lease_end(view: View, now: Timestamp) -> Timestamp | None:
    """Return the earliest time at which an open operation stops waiting for a lease."""
    ends = (_find_lease_end(view, operation) for operation in view.open_operations().values())
    return min((end for end in ends if end > now), default=None)


def _find_lease_end(view: View, operation: Operation) -> Timestamp:
    """Return the time from which the operation may give its slot another home; 0 for any time."""
    if operation.action not in _REHOMING_ACTIONS or operation.is_unmounted:
        return 0
    label = home_label(operation.service, operation.slot)
    homes = homes_of(view, label)
    if not homes:
        loss = view.losses().get(label)
        return loss.fenced_at + LEASE_MARGIN if loss and loss.fenced_at else 0
    lease = _find_awaited_lease(view, label, homes[0])
    if lease is None or operation.node_id == homes[0].id:
        return 0
    return homes[0].status.leased_at + lease.kill_after + LEASE_MARGIN


def _find_awaited_lease(view: View, label: str, home: Node) -> Lease | None:
    """Return the lease that must end before the slot gets another home, or None.

    Only a home that is down is waited for, because it cannot report that it has stopped the slot.
    """
    if home.status.state is not NodeState.DOWN or home.status.has_left:
        return None
    lease = find_confirmed_fence(view, label, home) or leases_on(view, home).get(label)
    if lease and not lease.is_short and is_down_since_restore(view, home):
        return None
    return lease
