"""The DNS resolver for service names, on each node.

The invariant is that a container resolves only the service names of its own networks.  `zone`
identifies the container by the query's source address, and looks the name up in its networks.
`server` forwards or refuses all other names, so that the container need not wait for a timeout.
`standby` keeps answering from the saved names while the daemon is stopped.

packets    parses queries and builds responses (pure)
names      the names and addresses in one network (pure)
zone       which names each container can resolve (pure)
upstreams  the host's name servers, and which of them containers can reach (pure)
forward    forwards queries to them
probe      tests whether another node's resolver is reachable
sockets    UDP and TCP on one address
server     the resolver, which follows the newest data plane
standby    a process that answers while the daemon is away
saved_names  saves the names that the standby and the next daemon start with
"""
