"""SWIM membership among all nodes.  Liveness can remove backends, but never add any.

    messages      the protocol's messages
    wire          messages to datagrams and back, encrypted
    keyring       the three keys of a rotation
    suspicion     how long a suspect has to refute (the formula alone)
    awareness     this node's local health score (Lifeguard)
    stall_clock   a clock that pauses while this process is stalled
    broadcast     queued updates for the next datagram
    table         the known members and their states
    incarnations  which incarnations are accepted
    suspects      who is suspected, by whom, until when
    probing       a probe, a relay, and whom to probe next
    prober        one probe at a time, and probes on behalf of others
    outbox        packs a step's messages and updates into datagrams
    members       the core: all of it together, without I/O
    settings      intervals, timeouts and limits
    loop          connects the core to a UDP socket and a clock

Sources: Das, Gupta, Motivala, SWIM (2002); Dadgar, Phillips, Currey, Lifeguard (2017);
hashicorp/memberlist for the numbers that are not our own.  Nothing here knows of services or tasks.
"""
