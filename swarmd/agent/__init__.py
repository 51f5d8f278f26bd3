"""The worker's side of a node: from assignments to containers, and back to statuses.

Decide (no I/O): `task` and `outcome` (one task: what next, and what an outcome changes), `worker`
(all tasks of the node), `assigned` (sets, differences, fencing), `outbox` (statuses to report),
`payloads` (what is held in memory only), `presence` (which containers are here), `actions`,
`local` (what is known of one task), `orders`, `records`, `saving`, `description`,
`probes` (whether a task is ready and live), `hooks` (commands after its start and before its stop),
`faults` (which faults of the node are reported), `statuses`, `masking` (hides secrets in errors).

Act: `loop` (the `Agent`), `wiring` (what it is given), `executor` (orders → engine), `pulls` (images), `node_local` (networks that
the node makes by itself), `files` (secrets and configs → memory), `observe` (engine → worker),
`session` and `dispatcher` (the leader), `logs`, `state` (disk), `homes` (whose data is here),
`leases` (how long a slot may run without the leader), `fences` (the same, in the kernel),
`_renewals` (renews leases outside the session),
`prober` (runs probes), `_inspection` (which of a container's volumes are remote),
`folders` (a project's files → their volumes),
`port_wait` (the ports that a task without a check waits for), `waiting`.
"""
