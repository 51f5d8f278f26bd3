"""SWIM membership among all nodes: finds out quickly which nodes are alive.

Load balancing drops the backends on a node that gossip reports dead.  Gossip never adds a backend.

The invariant is that a member's record is only ever replaced by one with a higher (incarnation,
status), and that only the member itself raises its incarnation.  `table` enforces that order, so
all nodes converge on the same records however updates are delayed, duplicated or reordered.
`members` answers a suspicion or a false report of this node's death with a higher incarnation, and
`incarnations` rejects values so high that they could not be answered.  `stall_clock` and
`awareness` keep a slow node from declaring healthy ones dead.

    messages      the protocol's messages
    wire          encodes and encrypts datagrams
    keyring       the three keys of a rotation
    suspicion     how long a suspect has to refute (the formula alone)
    awareness     this node's local health score (Lifeguard)
    stall_clock   a clock that pauses while this process is stalled
    broadcast     queued updates for the next datagram
    table         the known members and their states
    incarnations  which incarnations are accepted
    suspects      the suspicion timers and their confirmations
    probing       the state of probes, and the choice of the next target
    prober        runs this node's probes, and probes on behalf of others
    outbox        packs a step's messages and updates into datagrams
    members       the protocol without I/O, assembled from the modules above
    settings      intervals, timeouts and limits
    loop          connects the core to a UDP socket and a clock

Sources: Das, Gupta, Motivala, SWIM (2002); Dadgar, Phillips, Currey, Lifeguard (2017);
hashicorp/memberlist for the numbers that are not our own.  Nothing here knows of services or tasks.
"""
