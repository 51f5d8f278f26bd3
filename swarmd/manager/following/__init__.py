"""Keeps services on the image that their tag points to.  It is loaded once a service asks for it.

checks   when a registry is asked, and what its answer changes (pure)
updates  the backup, the update, and the rollback of a failed one (pure)
loop     asks the registries, and writes the decisions
"""
