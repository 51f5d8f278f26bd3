"""Implements `ports.Vrrp` with the distribution's keepalived, 2.2 or later.

The keepalived on each node is a VRRP *router*.  The routers elect the *holder* of the floating
address among themselves.  A node's *fitness* says how well it can serve clients.

keepalived is a process of its own, so the address stays where it is while swarmd restarts.  swarmd
must keep renewing the node's fitness.  If it stops, the router may keep the address, but may not
take it from another.

check        asks keepalived whether it accepts a configuration
config       builds keepalived's configuration and scripts
connections  keeps TCP connections alive while the address moves
process      starts keepalived, and tells it how fit the node is
"""
