"""Virtual addresses of services, translated in the network namespace of each client container.

Every running container must have the table that follows from its networks and from the newest
*plane*, the network configuration that the leader sends to this node.  Only additional backends may
be written late.  The removal of a backend is written at once, and `VipLoop.settled` reports when no
container sends new connections to it any more.

shared_rules  the VIP rules that all containers in the same networks share (pure)
rules         builds a container's tables from the shared rules and its own (pure)
installed     the tables that a container has, and the work that a change needs (pure)
loop          reconciles the containers' tables
stale_flows   deletes UDP flows that began before a virtual address, or outlast its backends
counters      counts an autoscaled service's traffic in the containers
ipv6_nat      detects a kernel without IPv6 NAT
"""
