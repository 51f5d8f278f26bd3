"""Load balancing: published ports on every node, virtual addresses (VIPs) in every container.

marks      swarmd's packet marks and names (pure)
balance    a chain that spreads new connections (pure)
published  the published ports and their backends (pure)
entering   the rules by which connections to them enter (pure)
reserve    reserves published ports and detects conflicts with local programs
rules      the host's routing mesh as nftables tables (pure)
guards     the rules that keep networks apart (pure)
routes     the route changes that the mesh needs (pure)
hairpin    lets a task reach itself through a published port (pure)
lingering  moves UDP flows off a removed backend
entrances  tracks for which services clients connected through this node (pure)
firewall   what the host's iptables must accept (pure)
six        rules that redirect IPv6 clients to the relay (pure)
relaying   maintains these rules and keeps the relay running
relay      the relay process
relayed    the relay's connections
shared     the rules for the VIPs of a set of networks (pure)
vip        a container's tables: those rules, and its own (pure)
written    what a container has of these tables, and what a change needs (pure)
ipv6_nat   detects a kernel without IPv6 NAT
counting   counts an autoscaled service's traffic in the containers
host       writes the mesh to the host's kernel
listed     reads swarmd's tables back for comparison
loop       reconciles the host's mesh with the newest data plane; `leave`
vips       reconciles the containers' tables
"""
