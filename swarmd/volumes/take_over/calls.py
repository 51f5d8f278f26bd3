"""Both ends of the calls between a manager and the nodes during a take-over or a hand-back.

A *take-over* moves a running Docker Compose project into the swarm, and a *hand-back* returns it to
Compose with the current data.  The node on which Compose has its containers does the work.  A
manager first asks all nodes what they have, and then tells that node how far to go:

                  a node describes the project as    the manager sends    the node answers
    take-over     an `Installation`                  an `Order`           a `Status`
    hand-back     a `Site`                           the `Handover`       a `Step`

An `Installation` lists the containers and networks that Compose has created on a node.  A `Site`
lists what Compose would start from again.  An `Order` names the phase to reach, and the `Handover`
is the leader's record, which has the current stage.  `Status` and `Step` both report progress.  The
work goes on in the background, so the sender repeats its call until the work is done.
"""

from collections.abc import Callable

from swarmd.errors import PreconditionError, SwarmError
from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.model.storage.handover import Handover, Site, Step
from swarmd.model.storage.take_over import Installation, Order, Status
from swarmd.peers import methods
from swarmd.peers.fan_out import for_ready_nodes
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool, address_of
from swarmd.ports import Peer, Seconds
from swarmd.ports.bundle import Ports
from swarmd.store.view import View
from swarmd.volumes.take_over.copies import RemoveVolume
from swarmd.volumes.take_over.runner import TakeOvers
from swarmd.volumes.transfer import Transfers
from swarmd.wire.packed import pack, unpack
lazy from swarmd.volumes.take_over._hand_back import HandBack
lazy from swarmd.volumes.take_over._site import LocalSite

_CALL_TIMEOUT_S: Seconds = 20.0
#: This is well below the time that a request to the leader may take.
_SITE_TIMEOUT_S: Seconds = 10.0


class TakeOverCalls:
    """The client and the handlers of the take-over RPCs."""

    def __init__(
        self,
        ports: Ports,
        identity: Callable[[], Identity],
        peers: ConnectionPool,
        remove_volume: RemoveVolume | None = None,
        transfers: Transfers | None = None,
    ) -> None:
        self._identity = identity
        self._peers = peers
        self._ports = ports
        self._transfers = transfers or Transfers(ports, peers, tuple)
        #: the latest hand-back of each project
        self._hand_backs: dict[str, HandBack] = {}
        #: this node's take-overs
        self.own = TakeOvers(ports, remove_volume)
        self.handlers = {
            methods.INSTALLATION: self._handle_describe,
            methods.TAKE_OVER: self._handle_order,
            methods.COMPOSE_SITE: self._handle_site,
            methods.HAND_BACK: self._handle_hand_back,
        }

    async def _handle_describe(self, _peer: Peer, payload: bytes) -> bytes:
        try:
            return pack(await self.own.describe(unpack(payload, str)))
        except OSError as error:
            raise PreconditionError(str(error)) from error

    async def _handle_order(self, _peer: Peer, payload: bytes) -> bytes:
        return pack(await self.own.follow(*unpack(payload, tuple[str, Order])))

    async def _handle_site(self, _peer: Peer, payload: bytes) -> bytes:
        project = unpack(payload, str)
        try:
            return pack(
                await LocalSite(self._ports, project, self.own.get_journal(project)).describe()
            )
        except OSError as error:
            raise PreconditionError(str(error)) from error

    async def _handle_hand_back(self, _peer: Peer, payload: bytes) -> bytes:
        """Do this node's part in the current stage of a hand-back, and return a packed `Step`.

        The volumes must return to Compose's node, which is `record.node_id`.  That node does the work of
        the stage.  Any other node is called only because it has some of those volumes now.  It allows
        Compose's node to fetch them, and has no progress to report.
        """
        record, addresses = unpack(payload, tuple[Handover, dict[str, str]])
        node_id = self._identity().node_id
        if record.node_id != node_id:
            for item in record.returns:
                if item.move.source == node_id:
                    self._transfers.offer(item.move)
            return pack(Step())
        # The record's `id` is the project's name, and its `run` tells one attempt from the next.
        job = self._hand_backs.get(record.id)
        if job is None or job.record.run != record.run:
            if job:
                job.cancel()
            job = HandBack(self._ports, self.own, self._transfers, record, addresses)
            self._hand_backs[record.id] = job
        return pack(await job.follow(record.stage))

    async def _call(self, node: Node, method: str, payload: bytes) -> bytes:
        identity = self._identity()
        if node.id == identity.node_id:
            return await self.handlers[method](Peer(), payload)
        link = await self._peers.to_node(node, identity.advertise_address)
        return await link.call(method, payload, timeout_s=_CALL_TIMEOUT_S)

    async def collect(
        self, view: View, project: str
    ) -> tuple[dict[NodeID, Installation], dict[NodeID, str]]:
        """Return the project's installations by node, and the errors of nodes without an answer."""
        installations: dict[NodeID, Installation] = {}
        members = (node for node in view.nodes().values() if not node.status.has_left)
        errors = {node.id: "it does not answer" for node in members}

        async def query_node(node: Node) -> None:
            try:
                answer = await self._call(node, methods.INSTALLATION, pack(project))
            except SwarmError as error:
                errors[node.id] = str(error)
                return
            if (installation := unpack(answer, Installation)).containers:
                installations[node.id] = installation
            errors.pop(node.id, None)

        await for_ready_nodes(view, query_node, each_s=_CALL_TIMEOUT_S, all_s=2 * _CALL_TIMEOUT_S)
        return installations, errors

    async def send(self, node: Node, project: str, order: Order) -> Status:
        """Send an order to a node's `TakeOvers.follow`.  Raises SwarmError."""
        return unpack(await self._call(node, methods.TAKE_OVER, pack((project, order))), Status)

    async def collect_sites(self, view: View, project: str) -> dict[NodeID, Site]:
        """Return what each node that answers has for a hand-back of the project."""
        sites = {}

        async def query_node(node: Node) -> None:
            sites[node.id] = unpack(
                await self._call(node, methods.COMPOSE_SITE, pack(project)), Site
            )

        await for_ready_nodes(view, query_node, each_s=_SITE_TIMEOUT_S, all_s=_SITE_TIMEOUT_S)
        return sites

    async def hand_back(self, view: View, record: Handover) -> Step:
        """Have the nodes work on a hand-back's stage.  Raises SwarmError."""
        senders = []
        own_address = self._identity().advertise_address
        if record.stage.is_before_commit:
            sources = {item.move.source for item in record.returns} - {record.node_id}
            senders = [view.nodes()[node_id] for node_id in sorted(sources)]
        payload = pack((record, {node.id: address_of(node, own_address) for node in senders}))
        for node in senders:
            await self._call(node, methods.HAND_BACK, payload)
        return unpack(
            await self._call(view.nodes()[record.node_id], methods.HAND_BACK, payload), Step
        )
