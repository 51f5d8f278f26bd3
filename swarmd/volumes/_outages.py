"""Since when a slot's home cannot serve, and until when it may have taken writes.  Pure."""

from msgspec.structs import replace

from swarmd.model.features import RENEWALS_LEVEL
from swarmd.model.node import Node, NodeState
from swarmd.model.service import Service
from swarmd.model.settings import failover_max_loss
from swarmd.model.spec import SECOND
from swarmd.model.storage.failover import Failover
from swarmd.model.storage.operation import Backup
from swarmd.ports import Timestamp
from swarmd.store.entry import level_of
from swarmd.store.losses import find_last_backup, find_mirror_copy
from swarmd.store.view import View

#: A mirror's limit is so short that the time to notice a death counts.
_USUAL_DETECTION_TIME = 20 * SECOND
#: The longest that a node waits before it calls its pool failed.
_MAX_POOL_DETECTION_TIME = 60 * SECOND


def find_outage_start(record: Failover | None, home: Node) -> Timestamp:
    """When the home's pool failed, or else when its node went down or came up."""
    return (record and record.pool_failed_at) or home.status.since


def find_last_write(record: Failover | None, home: Node, copy: Backup, now: Timestamp) -> Timestamp:
    """Until when the home's writes count as lost, if the slot goes on from this copy."""
    if record and record.pool_failed_at:
        return record.pool_failed_at
    if home.status.state is not NodeState.DOWN:
        return now + _USUAL_DETECTION_TIME if copy.is_mirror else now
    served_until = (record and record.served_until) or home.status.since
    return max(min(served_until, home.status.since), home.status.renewed_at)


def note_silence(
    view: View, service: Service, record: Failover, cold_start_at: Timestamp
) -> Failover:
    """Return the record of a home that has a lease, and that the leader has not heard yet.

    A leader withdraws a lease when the copy gets too old.  So no leader has heard the home after
    that, however long the swarm had none: it was fenced, or off.
    """
    find_copy = find_mirror_copy if record.is_for_mirror else find_last_backup
    copy = find_copy(view, (record.service, record.slot))
    if copy is None or level_of(view.cluster) < RENEWALS_LEVEL:
        return record
    served_until = copy.at + (failover_max_loss(view.spec(service).labels) or 0)
    cold_start_at = cold_start_at or record.cold_start_at
    return replace(record, served_until=served_until, cold_start_at=cold_start_at)


def track_pool(view: View, record: Failover, home: Node, now: Timestamp) -> Failover:
    """Return the record with the time since which the slot's pool has taken no write, or without."""
    mirror = view.mirrors().get(record.id)
    delay = home.description and home.description.pool_failure
    is_pooled = mirror and mirror.copy and mirror.source == home.id
    if not (delay and is_pooled) or level_of(view.cluster) < RENEWALS_LEVEL:
        return replace(record, pool_failed_at=0)
    failed_at = now - min(max(delay, 0), _MAX_POOL_DETECTION_TIME)
    return replace(record, pool_failed_at=record.pool_failed_at or failed_at)
