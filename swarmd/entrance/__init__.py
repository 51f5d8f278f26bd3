"""How clients reach a node from outside: through a load balancer, or at the floating address.

Planned work should cost no request, so a node sends its clients elsewhere before it stops serving.
The fittest node should hold the floating address, with or without a leader: the nodes' VRRP routers
elect the holder among themselves, and swarmd only tells each router how fit its node is.

draining   sends clients to other nodes before planned work
floating   a node's loop around its VRRP router
_claimant  decides which of several holders runs the program that moves the address, and when
_reach     finds out whether a node reaches the tasks that its clients need
obstacles  finds what keeps a node from holding the address
"""
