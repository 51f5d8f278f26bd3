"""How clients reach a node from outside: through a load balancer, or at the floating address.

Planned work should cost no request, so a node sends its clients elsewhere before it stops serving.
The fittest node should hold the floating address, with or without a leader: the nodes' VRRP routers
elect the holder among themselves, and swarmd only tells each router how fit its node is.

A *candidate* is a node that may hold the address, and the *plan* is the leader's list of them, with
the address.  Where a provider routes the address, the holder must also run the operator's
*program*, which tells the provider where to send the traffic.  That is called *claiming* the
address.

draining   sends clients to other nodes before planned work
floating   configures and supervises this node's VRRP router
_claimant  decides which of several holders runs the program that moves the address, and when
_reach     finds out whether a node reaches the tasks that its clients need
obstacles  finds what keeps a node from holding the address
"""
