"""What nodes must know of networks: the data plane and its parts.

A node's *data plane* is one record that describes its overlays, their endpoints, and the backends
of their services.  The leader computes it, and sends each node only the parts that have changed.

The invariant is that a node which has applied every change has the plane that the leader has
computed for it.  A digest of the parts checks that (`dataplane_delta`).  An unchanged record stays
the same Python object from one plane to the next, so `dataplane_diff` finds a change without
visiting every task.

Modules:

    dataplane        what a node must know of networks
    dataplane_delta  the data plane split into parts for sending
    dataplane_diff   differences between two data planes
    encryption       which pairs of nodes encrypt their traffic
    segments         overlays with a bridge for each subnet
    devices          names of swarmd's interfaces and bridges
    standalone       standalone containers in cluster networks
    extensions       overlays that extend a host's own bridge
    open_requests    how long a stop waits for the requests of routes
    floating         which nodes answer routes, and may hold the floating address
    port_addresses   the addresses on which published ports answer, stored in a label
"""
