"""Consensus on bytes, on pysyncobj; knows no model.

What others use is in `interface` (the `Raft` and `StateMachine` protocols, `RaftConfig`, `Status`,
the errors), `identity` (bootstrap, join, wipe) and `member` (the one real `Raft`).

    interface          what callers see
    member             loop: the turn, and the calls of the interface (I/O)
    status             what a member reports about itself and its peers
    links              connections and their frames (I/O)
    identity           a disk's Raft id: bootstrap, join, wipe (I/O)
    recovery           a disk that begins a cluster anew (I/O)
    core               one member without I/O: everything below, put together
    guard              the filter that every message passes, out and in
    prevote_readindex  pre-votes and reads
    catchup            when a learner may vote
    membership         who votes, as a function of snapshot and log
    syncobj            the one importer of pysyncobj
    translate          converts its dictionaries to typed calls and back
    pinned             refuses any other version of its source
    messages           what members say to each other
    records            the log in memory, and its changes as records
    journal            records in sealed batches in segments: the format
    journalfile        the same on a disk (I/O)
    snapshot           a snapshot as bytes
    transfers          snapshot transfers to followers
    snapshotfile       the same on a disk (I/O)
    reconcile          log against snapshot, after a start
    storage            journal and snapshot together, and their order (I/O)
    snapshotter        takes and brings snapshots, beside the turns (I/O)
    waiting            callers that wait for a turn
    seal               keys of segments
    keys               keys stored outside the log, so they can be destroyed (I/O)
"""
