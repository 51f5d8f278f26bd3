"""Computes when the outage of a slot's home began, and until when the home accepted writes.

A *slot* is one replica of a service, and its *home* is the node with its data.  An outage begins
when that node goes down, or when its *pool* (the btrfs file system for mirrored data) fails.  A
fail-over uses these times to tell how many writes a backup or a mirror lacks.  Pure.
"""

from msgspec.structs import replace

from swarmd.model.node import Node, NodeState
from swarmd.model.service import Service
from swarmd.model.settings import failover_max_loss
from swarmd.model.spec import SECOND
from swarmd.model.storage.failover import Failover
from swarmd.model.storage.operation import Backup
from swarmd.ports import Timestamp
from swarmd.store.losses import find_last_backup, find_mirror_copy
from swarmd.store.view import View

#: The time that the leader usually takes to notice a dead host.  It is added to the age of a
#: mirror's copy, because the loss limit of a mirrored slot is short enough for it to matter.
_USUAL_DETECTION_TIME = 20 * SECOND
#: The longest that a node waits before it reports that its pool has failed.
_MAX_POOL_DETECTION_TIME = 60 * SECOND


def find_outage_start(record: Failover | None, home: Node) -> Timestamp:
    """Return when the home's pool failed, or else when its node last went down or came up."""
    return (record and record.pool_failed_at) or home.status.since


def find_last_write(record: Failover | None, home: Node, copy: Backup, now: Timestamp) -> Timestamp:
    """Return the time until which the home's writes are lost if the slot resumes from `copy`."""
    if record and record.pool_failed_at:
        return record.pool_failed_at
    if home.status.state is not NodeState.DOWN:
        return now + _USUAL_DETECTION_TIME if copy.is_mirror else now
    served_until = (record and record.served_until) or home.status.since
    return max(min(served_until, home.status.since), home.status.renewed_at)


def note_silence(
    view: View, service: Service, record: Failover, cold_start_at: Timestamp
) -> Failover:
    """Update the record of a home that has a lease, and that this leader has not heard from yet.

    This sets `served_until` to the time at which the slot's copy became too old for a fail-over.
    A leader that had heard from the home after that time would have withdrawn the lease, which is
    the home's permission to run the slot.  The lease is still recorded, so no leader has heard from
    the home since.  The home was therefore cut off from its clients, or switched off, by then.
    """
    find_copy = find_mirror_copy if record.is_for_mirror else find_last_backup
    copy = find_copy(view, (record.service, record.slot))
    if copy is None:
        return record
    served_until = copy.at + (failover_max_loss(view.spec(service).labels) or 0)
    cold_start_at = cold_start_at or record.cold_start_at
    return replace(record, served_until=served_until, cold_start_at=cold_start_at)


def track_pool(view: View, record: Failover, home: Node, now: Timestamp) -> Failover:
    """Return the record with `pool_failed_at` set if the slot's pool has failed, or else cleared."""
    mirror = view.mirrors().get(record.id)
    detection_time = home.description and home.description.pool_failure
    is_pooled = mirror and mirror.copy and mirror.source == home.id
    if not (detection_time and is_pooled):
        return replace(record, pool_failed_at=0)
    failed_at = now - min(max(detection_time, 0), _MAX_POOL_DETECTION_TIME)
    return replace(record, pool_failed_at=record.pool_failed_at or failed_at)
