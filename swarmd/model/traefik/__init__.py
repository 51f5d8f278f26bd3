"""Reads the labels of Traefik 2 and 3, so that they can become routes.

The invariant is that a label which is not understood never opens a page.  Each module knows which
options it can honour.  Any other option is a problem of its router, and closes the route.

rules        the hosts and paths that a router's rule names
routers      a service's routers, with their ports
middlewares  what a router's middlewares ask for
guards       the access restrictions that a service loses if `swarmd.route` replaces its routers
redirects    where a `redirectregex` leads
"""
