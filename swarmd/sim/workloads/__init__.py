"""The clients that use a simulated swarm.

Modules:

    client       retries under the same request id
    workload     changes services and networks
    fleet        changes scheduled, autoscaled, rebalanced and stateful services
    data         moves, backs up and restores their data: one writer, on the newest copy
    application  deploys releases of one stack that uses all features at once
    tenant       asks for more than the quota of its stack; its invariants
    previews     creates, renews and keeps stacks that expire; their invariants
    outages      gives a site lasting faults and planned work
    visitors     send it requests, and keep the ledger
    operators    changes nodes
    rivals       clients that compete for one service
    releases     deploys versions, some of them broken; steers canaries, and sends them requests
    bad_releases updates a routed service under load; invariants of the verdicts
    followers    pushes good and broken images to a tag that services follow; its invariants
    repository   the git branch that a stack of that workload follows
    jobs         clients and invariants of jobs
    payloads     clients and invariants of secrets and configs
    wishes       records acknowledged requests
"""
