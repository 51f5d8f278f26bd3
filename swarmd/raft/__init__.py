"""Raft consensus on opaque bytes, built on pysyncobj; it does not know the data model.

Other packages use `interface` (the `Raft` and `StateMachine` protocols, `RaftConfig`, `Status`, the
errors), `identity` (bootstrap, join, wipe) and `member` (which implements `Raft`).

The invariant is Raft's: an entry that was committed is never lost or replaced, and all members
apply the same entries in the same order.  pysyncobj does not keep it alone, so three rules are
added around it.  `guard` filters every message, so that a stale, delayed or duplicated one cannot
count towards a majority or delete an acknowledged entry.  `member` sends a vote or an
acknowledgement only after the journal has been synced, so a crash takes back no promise.
`identity` gives a wiped disk a new id, so a member that lost its journal cannot vote twice in a
term.

A *turn* is one iteration of a member's loop.  An *image* is a serialized snapshot, and its *head*
is its metadata.  To *seal* is to encrypt and authenticate.  D1, D2 and so on are defects of
pysyncobj, listed in `tests/unit/raft`.  In citations, "paper" is the Raft paper by Ongaro and
Ousterhout, and "diss." is Ongaro's dissertation.

    interface          the protocols, settings and errors that callers use
    member             runs the turns, and implements the interface (I/O)
    status             what a member reports about itself and its peers
    links              connections and their frames (I/O)
    identity           a disk's Raft id: bootstrap, join, wipe (I/O)
    recovery           forces a new cluster, or restores one (I/O)
    core               one member without I/O, assembled from the modules below
    guard              the filter that every message passes, out and in
    prevote_readindex  pre-votes and reads
    backoff            lengthens the election timeouts while leaders do not last
    catchup            decides when a learner has caught up, and may become a voter
    membership         who votes, as a function of snapshot and log
    syncobj            adapts pysyncobj; no other module imports that library
    translate          converts pysyncobj's message dictionaries to typed calls and back
    pinned             refuses any version of pysyncobj but the tested one
    messages           the wire messages
    records            the log in memory, and its changes as records
    journal            the journal's format: segments that hold sealed batches of records
    journalfile        the journal on a disk (I/O)
    snapshot           a snapshot as bytes
    transfers          snapshot transfers to followers
    snapshotfile       snapshots on a disk (I/O)
    reconcile          reconciles log and snapshot at startup
    storage            writes keys, snapshot and journal in a crash-safe order (I/O)
    snapshotter        writes and loads snapshots in the background (I/O)
    waiting            queues of the proposals and reads that wait for a result
    seal               encryption of the files
    keys               keys stored outside the log, so they can be destroyed (I/O)
"""
