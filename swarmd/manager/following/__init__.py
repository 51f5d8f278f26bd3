"""Updates services when their image's tag points to a new digest.  It is imported on first use.

The invariant is that an image which was rolled back is not deployed again by itself.  The service's
record lists the digests that it has run, and a return to an earlier one rejects the later ones
(`checks.track_spec`).  All decisions are pure functions of the records, so a new leader continues
an update where the last one stopped.

checks     decides when to ask a registry, and records its answer (pure)
manifests  decides whether two digests give a service's nodes the same image (pure)
releases   decides which services are updated together, and what prevents their update (pure)
updates    decides the next step: the backup, the update, or the rollback of a failed one (pure)
pulls      makes nodes pull a new image before the update, and asks which volumes it declares
loop       asks the registries, and writes the decisions
"""
