"""Networks between nodes, each an engine bridge with one VXLAN port.

The invariant is that the node's networks converge to the newest *plane* (the network configuration
that the leader sends to this node), whatever state they are found in.  Each round of `loop`
observes the engine and the kernel, `plan` computes the changes from that snapshot, and `apply`
carries them out.  The next round therefore completes a round that was interrupted, and undoes what
other programs have changed.  Nothing is removed before the first plane has arrived.

observed          a snapshot of the node's networks in the engine and the kernel (pure)
entries           forwarding and neighbour entries of a VXLAN port (pure)
subnet_conflicts  detects subnets that conflict with the host's (pure)
host_ranges       the host's own subnets, routes and name servers (pure)
unlisted          detects a half-created network that the engine does not list (pure)
quirks            differences between engines (pure)
veths             reattaches containers whose bridge was deleted (pure)
plan              the changes from the observed to the desired state (pure)
attach            network settings for a task's container (pure)
standalone        describes the containers that belong to no service (pure)
wireguard         creates WireGuard links
tunnel            the WireGuard link for encrypted networks, and for pairs of nodes that encrypt
tunnel_peers      changes to that link's peers, which may be behind NAT (pure)
pairs             the routes and rules that lead such a pair's frames through that link (pure)
pair_router       writes those
pair_switch       proves a pair's tunnel before a running swarm uses it
routing           rules and routes between the segments of an overlay
apply             observes the node, applies a plan, and removes all overlays when the node leaves
loop              reconciles the node's networks with the newest data plane
reachability      tracks which nodes are unreachable over the overlay (pure)
prober            sends the probes that `reachability` asks for
"""
