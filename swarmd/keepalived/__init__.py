"""The Vrrp port of production: the distribution's keepalived, 2.2 or later.

check        asks it whether it accepts a configuration
config       its configuration files
connections  keeps them alive while the address moves
process      starts it, and tells it how fit the node is
"""
