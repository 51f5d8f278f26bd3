"""Checks of a spec: errors, limits and warnings.

A spec is checked before it is stored, so nothing is accepted and then ignored.  An update may keep
what an older version had accepted, so an upgrade does not lock a service.

Modules:

    validate      checks a spec, with Docker's messages
    route_labels  whether redirects and canary options fit the routes
    spec_size     the limits of a whole spec
    pitfalls      warnings about valid settings that are probably mistakes
"""
