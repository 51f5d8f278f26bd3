"""A cluster in one process, from a seed; never imported by the product.

The simulated environment:

    loop            an asyncio loop in virtual time, shuffled by the seed
    chance          randomness, and clocks that drift and jump
    host            a machine and its daemon's process
    disk            a disk that loses unsynced writes
    memory_files    secrets and configs of tasks
    proxy           the HTTP proxy of routes
    crypto signers  plain-text certificates, external CAs, an ACME directory
    net             streams and datagrams, with network faults
    engine          the calls to an engine
    engine_state    its containers, and the registry
    volumes         copies and backups of their volumes
    kernel          interfaces, entries, routes
    meters          counters of CPU and memory; results of Prometheus queries; receivers of messages
    packets probes  trace packets through the kernels' tables and between nodes
    task_probes     servers whose readiness flaps, and the check of their statuses
    world           all of these, and the daemons
    faults          fault injection

Clients:

    client         retries under the same request id
    workload       changes services and networks
    fleet          changes scheduled, autoscaled, rebalanced and stateful services
    fleet_checks   their invariants
    data           moves, backs up and restores their data: one writer, on the newest copy
    application    deploys releases of one stack that uses all features at once
    application_checks  the five rules of deployments
    tenant         asks for more than the quota of its stack; its invariants
    operators      changes nodes
    rivals         clients that compete for one service
    releases       deploys versions, some of them broken; steers canaries, and sends them requests
    jobs payloads  clients and invariants of jobs, secrets and configs
    wishes         records acknowledged requests

Checks:

    checkers   invariants
    agreement  managers agree on leaders, records and responses
    history    linearizability
    room       placement rules
    reaching   traffic reaches the right tasks
    ending     the final state

Running:

    run      one seed: boot, inject faults, heal, check
    many     thousands of seeds in a row
    outcome  a seed's settings and result
    trace    the digest of a run
    story    prints the events of one object

Managers alone, without agents and engines, ten times as fast:

    council  Raft and the store on hosts
    members  membership changes and replaced disks
    writers  clients of the store
    sitting  one seed: boot, inject faults, heal, check

Run `python -m swarmd.sim --seed 7`.  `--story alpha` prints what happens to a service, task or
host.  For more detail, set `World.trace.listener` and turn logs on.  None of this affects the run.
"""
