"""Load balancing: published ports on every node, virtual addresses (VIPs) in every container.

The kernel forwards the traffic, so it keeps flowing while swarmd is down.  The invariant is that
the kernel's rules are a function of the newest data plane, and that a change of them does not break
an open connection.  Pure modules compute the wanted tables and routes.  The loops write only the
difference, adding a route before the rules that use it and deleting it after them.  Periodic full
checks repair what other programs changed.  NAT chooses a backend once per connection, so TCP
connections are unaffected by a change, and UDP flows, which never end, are moved explicitly.

The *data plane*, or *plane*, is the leader's description of the networks, published ports and
backends that this node needs.  The *mesh* is Docker's routing mesh: a published port answers on
every node.  A *way* is a published port or a VIP together with its backends; in `routes` it is a
next hop.  A *guard* is a rule that drops traffic which must not cross between networks.

marks              swarmd's packet marks and names (pure)
balance            a chain that spreads new connections (pure)
published          the published ports and their backends (pure)
entry_rules        the base chains that catch connections to published ports (pure)
port_reservations  reserves published ports and detects conflicts with local programs
_pauses            lets other loops run during work on thousands of ports
rules              the host's routing mesh as nftables tables (pure)
node_sets          the nftables sets that hold the nodes' addresses (pure)
guards             the rules that keep networks apart (pure)
_confinement       keeps a published task of internal networks from connecting out (pure)
_isolation         keeps the tasks in the ingress network from reaching each other (pure)
routes             the route changes that the mesh needs (pure)
overlay_routes     keeps the overlays' subnets out of the host's main routing table (pure)
overlay_router     writes the overlays' routes and routing rules to the kernel
hairpin            lets a task reach itself through a published port (pure)
_half_closed       lets half-closed connections wait for a late answer
udp_flows          moves UDP flows off a removed backend
stale_flows        deletes UDP flows that began before their port was served, or outlast it
recent_clients     tracks for which services clients connected through this node (pure)
firewall           what the host's iptables must accept (pure)
host               writes the mesh to the host's kernel
listing            reads swarmd's tables back for comparison
loop               reconciles the host's mesh with the newest data plane, or removes it
virtual_ips/       the tables in each container that lead virtual addresses to tasks
ipv6_relay/        the process that forwards IPv6 clients of published ports
"""
