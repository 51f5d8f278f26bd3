"""Checks of a spec: errors, limits, warnings and feature levels.

Modules:

    validate      checks a spec, with Docker's messages
    route_labels  whether redirects and canary options fit the routes
    spec_size     the limits of a whole spec
    pitfalls      warnings about valid settings that are probably mistakes
    needed_level  the level that a node needs for a spec
"""
