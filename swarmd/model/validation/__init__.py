"""Checks of a spec: errors, limits and warnings.

A spec is checked before it is stored, so nothing is accepted and then ignored.  But a stored spec has
passed only the checks of its time: a label may have had no meaning yet, or a limit may have been
higher.  So code that reads a stored spec expects invalid labels, and an update may keep what is
stored.  An upgrade thus locks no service, and changes no spec.

Modules:

    validate      checks a spec, with Docker's messages
    route_labels  whether redirects and canary options fit the routes
    spec_size     the limits of a whole spec
    pitfalls      warnings about valid settings that are probably mistakes
"""
