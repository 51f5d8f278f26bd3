"""Calls between nodes: who this node is, whom it trusts, and its connections.

The invariant is that a call is answered only for a caller who may make it.  `identity` holds the
node's certificate and the roots that it trusts, `methods` lists who may make each call, and `trust`
checks the caller's certificate against that list before any handler runs.  `trust` also checks the
servers that this node connects to.

identity           the node's identity on disk
sealed_keys        encrypts its keys with the unlock key
addresses          chooses its listen and advertise addresses
address_change     follows a change of the host's address
methods            the names of all calls, and who may make them
trust              verifies callers and servers
versions           refuses managers with a version before 0.6.0
listener           the node's port and its incoming connections
pool               outgoing connections, one for each address
fan_out            asks all ready nodes the same question
manager_picker     chooses the manager that the agent calls
dispatcher_client  the agent's calls of the leader
api_tunnel         carries requests to another node's API
"""
