"""Decides which stack may get a time to live (TTL), and counts the TTL down.

The TTL is stored in an `Expiry` record. The cluster's time can jump when all managers start with a
wrong clock. The record therefore stores the remaining time instead of a deadline, and an unusually
long gap between two counts is not subtracted. After the swarm was restored from a backup, a TTL is
suspended until it is set again. This module does no I/O.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.api.writes.expired import (
    Inventory,
    is_stack_volume,
    list_data_labels,
    list_node_data,
    remove_objects,
)
from swarmd.errors import BadRequestError, ConflictError
from swarmd.lib.golang import lifetime_text
from swarmd.model.deployment.stack import Expiry
from swarmd.model.names import dns_name_problem
from swarmd.model.node import Node
from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.stacks.branches import list_followed
from swarmd.stacks.content import everything
from swarmd.stacks.expiring import (
    check_not_expired,
    end_expiry,
    is_suspended,
    make_reason,
    note_mounts,
)
from swarmd.store.entry import Change, PutExpiry
from swarmd.store.view import View

_MAX_TTL_DAYS = 3650
#: The number of stacks with a TTL is limited, because each written spec is compared with them all.
_MAX_EXPIRIES = 1000
_MIN_COUNT_INTERVAL = 30 * SECOND
_MAX_COUNT_INTERVAL = 600 * SECOND
_COUNTS_PER_TTL = 20


def set_ttl(
    view: View, stack: str, ttl: int | None, inventory: Inventory, now: Timestamp
) -> Sequence[Change]:
    """Return the changes that restart a stack's TTL.  Raises SwarmError.

    If `ttl` is None, the TTL keeps its present length. If it is 0, the stack becomes permanent.
    """
    assert view.cluster is not None
    expiry = view.expiries().get(stack)
    if ttl == 0:
        return [end_expiry(stack, "was made permanent")] if expiry else []
    if ttl is None:
        if expiry is None or is_suspended(view, expiry):
            return []
        ttl = expiry.ttl
    if not SECOND <= ttl <= _MAX_TTL_DAYS * 86_400 * SECOND:
        raise BadRequestError(f"give a TTL of at least a second, and at most {_MAX_TTL_DAYS} days")
    if expiry is None:
        _check_new(view, stack, inventory)
        expiry = Expiry(id=stack, created_at=now)
        expiry = note_mounts(expiry, map(view.spec, view.services().values()))
    check_not_expired(expiry)
    # A node is clean if it was once seen without a volume of this stack's name. Only on clean nodes
    # are volumes deleted when the stack expires.
    clean_nodes = {*expiry.clean_nodes} | {
        node_id
        for node_id, volumes in inventory.items()
        if not any(volume.name.startswith(f"{stack}_") for volume in volumes)
    }
    renewed = replace(
        expiry,
        ttl=ttl,
        remaining=ttl,
        counted_at=now,
        epoch=view.cluster.begun_at,
        clean_nodes=tuple(sorted(clean_nodes & view.nodes().keys())),
    )
    is_event = ttl != expiry.ttl or is_suspended(view, expiry)
    reason = make_reason(stack, f"expires {lifetime_text(ttl)} after its last `up`")
    return [PutExpiry(record=renewed, reason=reason if is_event else None)]


def _check_new(view: View, stack: str, inventory: Inventory) -> None:
    if dns_name_problem(stack) or "_" in stack:
        raise BadRequestError(
            "give a stack that expires a name of letters, digits and hyphens: with an underscore, "
            "its volumes could be taken for those of another stack"
        )
    if trace := next(_find_traces(view, stack, inventory), ""):
        raise ConflictError(
            f"only a new stack can get a TTL, and the name {stack} is in use by {trace}: choose "
            "another name, or leave out the TTL"
        )
    if len(view.expiries()) >= _MAX_EXPIRIES:
        raise ConflictError(f"at most {_MAX_EXPIRIES} stacks can have a TTL: let some expire first")


def _find_traces(view: View, stack: str, inventory: Inventory) -> Iterator[str]:
    """Yield descriptions of the objects that show that the stack exists, or has left data."""
    yield from (" ".join(key) for key, member in everything(view) if member.stack == stack)
    if any(branch.stack == stack for _, branch in list_followed(view.cluster)):
        yield "a stack that follows a branch"
    for node in view.nodes().values():
        for volume in inventory.get(node.id, ()):
            if is_stack_volume(view, stack, volume):
                yield f"volume {volume.name} on {node.hostname}"
            elif volume.name.startswith(f"{stack}_"):
                yield f"a volume of another stack on {node.hostname}"
        for label in list_node_data(view, stack, node):
            yield f"the label {label} of {node.hostname}"
    for label in list_data_labels(view, stack, view.losses()):
        if not (loss := view.losses()[label]).is_accepted:
            yield f"the lost data of {loss.subject}"


def list_data_nodes(view: View, stack: str, inventory: Inventory) -> Iterator[Node]:
    """Yield the nodes that have data of the stack, by their answer or by their records."""
    for node in view.nodes().values():
        is_recorded = bool(list_node_data(view, stack, node))
        volumes = inventory.get(node.id, ())
        if is_recorded or any(is_stack_volume(view, stack, volume) for volume in volumes):
            yield node


def count_down(stack: str, view: View, now: Timestamp) -> Sequence[Change]:
    """Subtract the elapsed time from the TTL if a count is due.

    The count that reaches zero also removes the stack's services.
    """
    expiry = view.expiries().get(stack)
    if expiry is None:
        return []
    if is_suspended(view, expiry):
        # Since the backup, a new stack may have taken the name of one that had expired.
        return (
            [end_expiry(stack, "keeps what is left after a restore")] if expiry.has_expired else []
        )
    interval = min(max(expiry.ttl // _COUNTS_PER_TTL, _MIN_COUNT_INTERVAL), _MAX_COUNT_INTERVAL)
    elapsed = now - expiry.counted_at
    if expiry.has_expired or 0 <= elapsed < min(interval, expiry.remaining):
        return []
    if not 0 <= elapsed <= 2 * interval:  # the clock may have jumped, so this gap does not count
        elapsed = 0
    counted = replace(expiry, remaining=max(0, expiry.remaining - elapsed), counted_at=now)
    if not counted.has_expired:
        return [PutExpiry(record=counted)]
    return [
        PutExpiry(record=counted, reason=make_reason(stack, "has expired")),
        *remove_objects(view, counted, now, keeps_generated=True),
    ]
