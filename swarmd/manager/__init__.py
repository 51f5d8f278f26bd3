"""What a manager adds to a node: the replicated store, the CA, and the leader's loops.

The invariant is that a manager changes the cluster only through the store, and only while it leads.
`manager` starts the leader's loops when Raft elects it, and cancels them when it loses the lead.
The loops keep their progress in records, so the next leader continues their work without anything
from this one's memory.

On every manager:

    role_watcher  starts and stops the manager as the node's role changes
    manager       Raft, the store, and the calls that only managers answer
    hooks         the callbacks that a node, its role watcher and its manager are given
    raft_join     the rules for becoming a Raft member
    ca_server     admits nodes and renews their certificates
    join_tunnels  has a joining host try its tunnel first
    signer        signs certificates with the swarm's key or an external CA
    autolock      applies autolock changes to the disk
    secret_keys   destroys the keys of removed secrets
    _lease_relay  passes a node's request to renew its leases on to the leader
    timekeeper    compares the managers' clocks, so that one cannot move cluster time
    _quorum_watch  sends notifications when the quorum is lost, and when it is back
    export        exports the manager's state for a backup, even without a leader
    _unapplied    reads the state together with the log entries that are not applied yet
    recovery      how a recovery or restore changes each node's identity

Only on the leader:

    old_nodes           waits for nodes from before 0.6.0 to be upgraded, and raises the level
    leader_loops        lists and runs all of these loops, and those of other packages
    raft_membership     keeps Raft's members in sync with the node records
    witness             transfers leadership if this manager is a witness, which should only vote
    root_rotation       completes a rotation of the root certificate
    gossip_keys         rotates the gossip key twice a day, and all keys after a removal
    encryption_switch   enforces encryption once all nodes have switched
    recovered_records   records a recovery or restore, and demotes the other managers
    announce_leader     sends the leader's address to the nodes after a recovery
    lazy_loops          imports the loops of features that most swarms do not use
    following/          updates services whose tag has a new image
    canary_verdicts     reads the proxies' statistics while a canary is being judged
    release_verdicts    judges ordinary updates by the HTTP responses of the new tasks
    atomic_deployments  watches atomic deployments, and rolls failed ones back
    branch_following    deploys the new commits of git branches
    stack_expiry        counts TTLs down, and removes expired stacks with their volumes
    _handovers          moves Compose projects into the swarm (take-over) and out (hand-back)
    stack_cleanup       deletes expired plans and the revisions of removed stacks
"""
