"""What a node's proxy loop and the managers tell each other, and which nodes take part."""

from collections.abc import Mapping

import msgspec

from swarmd.model.ids import NodeID
from swarmd.model.networking.floating import select_proxies
from swarmd.ports import Seconds
from swarmd.ports.proxy import ProxyTable
from swarmd.store.view import View

#: The leader holds a node's request for the table this long, and then answers that nothing has
#: changed.
POLL_S: Seconds = 20.0


class Published(msgspec.Struct, frozen=True, kw_only=True):
    """The routes and port claims that the leader sends to one node.  Without routes, the node runs no proxy."""

    digest: str = "none"
    table: ProxyTable = ProxyTable()
    #: The indexes of the routes that a leader of 0.6 sends as closed, and that the node opens again.
    gated: tuple[int, ...] = ()
    #: The proxy's ports that a service publishes and may need on this node, each with the name of
    #: one such service.
    claimed: tuple[tuple[int, str], ...] = ()
    #: The claimed ports whose services have no replicas.  A proxy that has such a port keeps it.
    unused: tuple[int, ...] = ()

    @property
    def table_digest(self) -> str:
        """The digest without its part for the node's claimed ports, which need no new proxy."""
        return self.digest.partition("-")[0]

    def reopen(self) -> Published:
        """Return this with the `gated` routes open."""
        routes = list(self.table.routes)
        for index in self.gated:
            routes[index] = msgspec.structs.replace(routes[index], is_closed=False)
        table = msgspec.structs.replace(self.table, routes=tuple(routes))
        return msgspec.structs.replace(self, table=table, gated=())


class ProxyReport(msgspec.Struct, frozen=True, kw_only=True):
    """What one node reports about its proxy."""

    problems: tuple[str, ...] = ()
    #: Why the proxy refuses an item, by a route's address or a certificate's host.
    refusals: Mapping[str, str] = {}
    #: (requests, errors) by a route's address
    counts: Mapping[str, tuple[int, int]] = {}
    #: Whether the node has the swarm's floating address.
    holds_address: bool = False
    #: Whether the node is a candidate for the floating address, and has not finished giving way to
    #: the other candidates.
    may_hand_over: bool = False


def proxy_nodes(view: View) -> frozenset[NodeID]:
    """Return the nodes that answer routes, and therefore get the routes' private keys."""
    return frozenset(node.id for node in select_proxies(view.nodes().values()))
