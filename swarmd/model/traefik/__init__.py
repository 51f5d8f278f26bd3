"""Reads the labels of Traefik 2 and 3.  What is not known here is a problem, and closes a route.

rules        the hosts and paths that a router's rule names
routers      a service's routers, with their ports
middlewares  what a router's middlewares ask for
guards       the guards of routers that `swarmd.route` leaves unread
redirects    where a `redirectregex` leads
"""
