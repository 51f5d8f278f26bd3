"""The DNS resolver for service names, on each node.

packets    parses queries and builds responses (pure)
names      the names and addresses in one network (pure)
zone       which names each container can resolve (pure)
upstreams  the host's name servers, and which of them containers can reach (pure)
forward    forwards queries to them
probe      tests whether another node's resolver is reachable
sockets    UDP and TCP on one address
server     the resolver, which follows the newest data plane
standby    a process that answers while the daemon is away
saved_names  what the standby and the next daemon begin with
"""
