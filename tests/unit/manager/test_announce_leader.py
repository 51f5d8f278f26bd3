"""Whom the leader of a swarm that was begun anew tells of it."""

import asyncio

import msgspec

from swarmd.errors import UnavailableError
from swarmd.manager.announce_leader import MOST_UNKNOWN, LeaderAnnouncer
from swarmd.manager.recovery import AnnouncementReply, LeaderAnnouncement
from swarmd.model.assignment import ManagerAddress
from swarmd.model.ids import NodeID
from swarmd.model.node import Availability, Node, NodeSpec, NodeStatus, Role
from swarmd.store.tables import Tables
from swarmd.store.view import View
from tests.unit.peers.helpers.methods import CLUSTER
from tests.virtual import in_virtual_time

WORKER = Node(
    id=NodeID("w"),
    spec=NodeSpec(labels={}, role=Role.WORKER, availability=Availability.ACTIVE),
    status=NodeStatus(addr="10.0.0.1"),
)


class Records:
    """Those of a swarm with one worker, begun anew."""

    @staticmethod
    def glance() -> View:
        tables = Tables()
        tables.cluster = msgspec.structs.replace(CLUSTER, begun_at=7)
        tables.put_node(WORKER)
        return tables.view()


@in_virtual_time
async def test_a_node_names_managers_and_no_more() -> None:
    """What it says may be anything: it is no address, or there are too many."""
    told: list[str] = []
    addresses = ["", "nonsense", "a b:1", "10.0.0.1:2377", "10.0.0.9:2377"]
    addresses += [f"10.1.0.{number}:2377" for number in range(99)]
    managers = tuple(ManagerAddress(node_id=NodeID("m"), address=one) for one in addresses)

    async def announce(host: str, _announcement: LeaderAnnouncement) -> AnnouncementReply:
        told.append(host)
        if host == WORKER.status.addr:
            return AnnouncementReply(managers=managers)
        raise UnavailableError("nobody is there")

    announcer = LeaderAnnouncer(Records(), lambda _node: False, announce)  # type: ignore[arg-type]
    async with asyncio.TaskGroup() as group:
        running = group.create_task(announcer.run())
        await asyncio.sleep(9)
        running.cancel()
    assert {"10.0.0.1", "10.0.0.9", "10.1.0.0"} < set(told)
    assert len(set(told)) == 1 + MOST_UNKNOWN
