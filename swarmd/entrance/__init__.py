"""How clients reach a node from outside: through a load balancer, or at the floating address.

draining   sends clients to other nodes before planned work
floating   a node's loop around its VRRP router
_claimant  which of several holders runs the program that moves the address
_reach     whether a node reaches the tasks that its clients need
obstacles  what keeps a node from holding the address
"""
