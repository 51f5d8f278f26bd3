"""Keeps services on the image that their tag points to.  It is loaded once a service asks for it.

The invariant is that an image which was rolled back is not deployed again by itself.  The service's
record lists the digests that it has run, and a return to an earlier one rejects the later ones
(`checks.track_spec`).  All decisions are pure functions of the records, so a new leader continues
an update where the last one stopped.

checks     when a registry is asked, and what its answer changes (pure)
manifests  whether two digests are the same image for a service's nodes (pure)
releases   which services are updated together, and what keeps them from it (pure)
updates    the backup, the update, and the rollback of a failed one (pure)
pulls      has nodes pull a new image first, and name its volumes
loop       asks the registries, and writes the decisions
"""
