"""`/swarm` on the leader: the settings, join tokens, unlock key and root certificate."""

from collections.abc import Callable, Mapping

import msgspec

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.docker.acme_dns import check_dns_settings
from swarmd.api.docker.external_ca import prepared
from swarmd.api.docker.floating_address import check_floating_address
from swarmd.api.message import Response
from swarmd.api.read import read_json, read_object_version
from swarmd.api.writes import swarm as decide_swarm
from swarmd.ca.locks import KEY_BYTES, unlock_key
from swarmd.ca.tokens import SECRET_BYTES, join_token, new_secret
from swarmd.errors import UnavailableError
from swarmd.model.cluster import Cluster
from swarmd.ports import Crypto
from swarmd.routes.samples import ProxyCalls
from swarmd.wire.swarm import SpecChange, cluster_info, decode_update


class Settings:
    """Handlers that run on the leader."""

    def __init__(self, crypto: Crypto, get_calls: Callable[[], ProxyCalls] | None = None) -> None:
        self._crypto = crypto
        self._get_calls = get_calls

    def handlers(self) -> Mapping[str, CallHandler]:
        """The handlers by route name."""
        return {
            "swarm_inspect": self.inspect,
            "swarm_update": self.update,
            "swarm_unlock_key": self.show_unlock_key,
        }

    async def inspect(self, call: Call) -> Response:
        """The swarm's settings and join tokens."""
        cluster = _cluster(call)
        tokens = {
            "Worker": join_token(cluster.root_certificate, cluster.join_secrets.worker),
            "Manager": join_token(cluster.root_certificate, cluster.join_secrets.manager),
        }
        info = cluster_info(cluster, call.cluster.root_facts())
        return respond.json({**info, "JoinTokens": tokens})

    async def update(self, call: Call) -> Response:
        """Update the settings.  Rotate join tokens, unlock key or root certificate on request."""
        request = call.request
        token = call.cluster.token
        version = read_object_version(request, "swarm")
        change = read_json(request, decode_update, SpecChange({}))
        secrets = {
            role: new_secret(token(SECRET_BYTES)) if request.flag(flag) else ""
            for role, flag in (("worker", "rotateWorkerToken"), ("manager", "rotateManagerToken"))
        }
        renewal = decide_swarm.Renewal(
            **secrets,
            unlock_key=token(KEY_BYTES),
            rotates_unlock_key=request.flag("rotateManagerUnlockKey"),
        )
        cluster = _cluster(call)
        updated_cluster = msgspec.structs.replace(cluster, spec=change.over(cluster.spec))
        decide_swarm.check_spec(updated_cluster.spec)
        await check_dns_settings(
            call, cluster.spec.labels, updated_cluster.spec.labels, self._crypto
        )
        await check_floating_address(call.view, updated_cluster.spec.labels, self._get_calls)
        wish = decide_swarm.wish_of(change, cluster)
        wish = await prepared(call, updated_cluster, wish, self._crypto)
        await call.write(decide_swarm.update(version, change, renewal, wish, self._crypto))
        return respond.empty()

    async def show_unlock_key(self, call: Call) -> Response:
        """Respond with the unlock key, which is empty if autolock is off."""
        lock = call.cluster.standing().lock
        cluster = call.view.cluster
        # Prefer the store's lock, unless this node's own is newer.  That happens after a restart
        # without a majority, when the store is older than the key that unlocked the node.
        if not lock.key or (cluster is not None and cluster.lock.number >= lock.number):
            lock = _cluster(call).lock
        return respond.json({"UnlockKey": unlock_key(lock)})


def _cluster(call: Call) -> Cluster:
    cluster = call.view.cluster
    if cluster is None:
        raise UnavailableError("this manager has not caught up yet")
    return cluster
