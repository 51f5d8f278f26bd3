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
    """Record the access in the history, and then respond with the secret's value."""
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
    # The store skips a write whose request id it has seen, so a repeated id would leave no record.
    call.request_id = RequestID("")
    await call.write(lambda view, _now: [PutNode(record=find_node(view, node_id), reason=reason)])
