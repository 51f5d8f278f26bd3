"""`/swarmd/arrival`: imports the objects of a Docker swarm, with their ids unchanged.

`swarmd node add --take-over` founds a new swarm and sends it these objects, which is called their
arrival. `api.writes.arrival` decides the write.
"""

from collections.abc import Mapping

import msgspec

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.docker.payloads import build_payload
from swarmd.api.message import Response
from swarmd.api.read import read_json
from swarmd.api.writes.arrival import add_objects
from swarmd.ca.issue import make_invitation
from swarmd.errors import BadRequestError
from swarmd.model.ids import NodeID
from swarmd.model.payload import Payload
from swarmd.ports import Crypto
from swarmd.store.entry import Kind
from swarmd.wire.arrival import Arrival
from swarmd.wire.payload import Asked


class ArrivalHandlers:
    """The handlers of an arrival."""

    def __init__(self, crypto: Crypto) -> None:
        self._crypto = crypto

    def handlers(self) -> Mapping[str, CallHandler]:
        """Return the handlers by route name."""
        return {"arrival_inspect": self._inspect, "arrival_add": self._add}

    async def _inspect(self, call: Call) -> Response:
        """Respond whether objects may still be imported.  Until that ends, no task starts."""
        cluster = call.view.cluster
        return respond.json({"IsOpen": bool(cluster and cluster.is_arriving)})

    async def _add(self, call: Call) -> Response:
        """Add the objects, and respond with a join token for each imported node."""
        arrival = read_json(call.request, msgspec.json.Decoder(Arrival).decode, Arrival())

        def build(kind: Kind, payload_id: str, asked: Asked) -> Payload:
            return build_payload(kind, payload_id, asked, self._crypto, call.cluster.token)

        try:
            await call.write(add_objects(arrival, build))
        except msgspec.DecodeError as error:
            raise BadRequestError(f"invalid JSON: {error}") from error
        cluster = call.view.cluster
        assert cluster is not None
        tokens = {node.id: make_invitation(cluster, NodeID(node.id)) for node in arrival.nodes}
        return respond.json({"JoinTokens": tokens})
