"""The kernel's links, routes, sockets and connections.

The invariant is that a call of the Kernel port does not stall the event loop, however long the
kernel holds its locks.  Most functions here block, so `kernel` runs them in threads, within the
network namespace that they concern.

kernel           the Kernel port, made of the following and of `firewall`
listings         links, routes, rules and entries, as the kernel lists them
rtnetlink        writes neighbours, forwarding entries and routes
netlink          queries, and notifications of deleted links and changed firewall rules
conntrack        deletes the connections of removed backends, and stale UDP flows
_resets          ends the connections to tasks that are gone
overlay_sockets  sockets of the host that reach addresses in overlays
port_users       the programs that listen at a port
socket_tables    whether a container has clients
arp              asks who has an address
"""
