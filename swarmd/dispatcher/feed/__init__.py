"""The leader's side of the data plane: from the committed state to each node's stream.

In this package, a node's *data plane* (or *plane*) is its network configuration: the nodes,
networks, addresses and services that it must know in order to forward traffic.

Invariant: a node that has applied every message of its stream holds the data plane that the
committed state implies for it.  `plane_log` follows each commit and logs the parts that changed,
and `planes` sends a node the entries that it has not seen.  `digests` lets a node check the result.
A *part* is the unit in which the data plane is sent: one node, network, endpoint, service or backend.

build        builds the parts of a data plane from the state (pure)
targets      the port and protocol at which routes reach each version of a service (pure)
plane_log    tracks their changes (pure)
planes       picks those that concern one node, for its session (pure)
digests      computes the expected digest of each node's data plane (pure)
digest_loop  sends these digests
"""
