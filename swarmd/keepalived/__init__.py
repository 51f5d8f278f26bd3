"""The Vrrp port of production: the distribution's keepalived, 2.2 or later.

keepalived runs apart from swarmd, so the address stays where it is while swarmd restarts.  swarmd
must keep renewing the node's fitness.  Without that, a router may keep the address, but not take it.

check        asks keepalived whether it accepts a configuration
config       builds its configuration files
connections  keeps TCP connections alive while the address moves
process      starts keepalived, and tells it how fit the node is
"""
