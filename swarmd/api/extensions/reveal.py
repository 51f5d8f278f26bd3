"""`POST /swarmd/secrets/{id}/reveal`: gives an administrator the value of a generated secret."""

from swarmd.api import respond
from swarmd.api.cluster import Call
from swarmd.api.message import Response
from swarmd.errors import InvalidArgumentError
from swarmd.model.ids import RequestID
from swarmd.model.payload import Secret, unseal
from swarmd.model.reason import Cause, Reason
from swarmd.ports import Crypto
from swarmd.store.entry import Kind, PutNode
from swarmd.store.find import find_node, find_payload


async def reveal_secret(crypto: Crypto, call: Call) -> Response:
    """Respond with the value, but only once the history has recorded that."""
    await call.time()  # confirms the leadership, so that the view is current
    secret = find_payload(call.view, Kind.SECRET, call.request.params["id"])
    if not (isinstance(secret, Secret) and secret.is_generated):
        raise InvalidArgumentError(
            f"the swarm did not generate the data of secret '{secret.spec.name}', and so does not "
            "reveal it: ask whoever supplied it"
        )
    await record_reveal(call, secret.spec.name)
    return respond.json({"Value": unseal(crypto, secret).decode()})


async def record_reveal(call: Call, secret_name: str) -> None:
    """Write into the history that the caller gets the data of this secret."""
    node_id = call.cluster.standing().node_id
    reason = Reason(Cause.REVEAL, secret_name)
    call.request_id = RequestID("")  # a repeated id would be answered without a record
    await call.write(lambda view, _now: [PutNode(record=find_node(view, node_id), reason=reason)])
