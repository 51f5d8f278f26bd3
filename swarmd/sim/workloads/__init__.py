"""The clients that use a simulated swarm.

A workload sends random requests through the real API handlers. The invariant is that the swarm does
what it has acknowledged, whatever fails. `client` records each acknowledged write and `wishes` the
state that must follow, and the checks compare the swarm with both. After a request with an unknown
outcome, nothing is expected of its object. Several workloads also have invariants of their own.

    client        sends requests, and retries them under the same request id
    wishes        records the state that acknowledged requests must lead to
    workload      is the usual workload: it changes services and networks
    jobs          changes jobs, and checks their runs
    payloads      changes secrets and configs, and checks what tasks get
    releases      deploys good and broken versions, and steers canaries
    bad_releases  updates a routed service under load, and checks the verdicts
    operators     changes, removes and rejoins nodes
    rivals        makes clients compete for the same services
    fleet         changes scheduled, autoscaled, rebalanced and stateful services
    data          moves, backs up and restores their data, and checks that one writer has the newest
    application   deploys releases of one stack that uses all features at once
    tenant        asks for more than the quota of its stack, and checks the quota
    previews      creates, renews and keeps stacks that expire, and checks their volumes
    followers     pushes good and broken images to a tag that services follow
    repository    is the git branch that a stack of that workload follows
    outages       gives a site lasting faults and planned work
    visitors      sends requests to that site, and keeps the ledger
"""
