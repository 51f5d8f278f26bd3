"""The replicated records.

Invariant: the records are a function of the committed Raft log.  Managers that have applied the
same entries hold the same records, and a view never changes once it is taken.

Only the leader decides.  Its `sequencer` runs each write against the committed state plus the
writes before it, and puts the resulting records into an `entry`.  So `apply` has no conflicts to
resolve, and reads no clock: the entry carries the time.  The feature level keeps a leader from
writing what an older manager cannot read.  `tables` copies whatever a `view` shares before it
changes that, and updates the indexes together with the records.

Several modules are about where data is.  A *slot* is one numbered replica of a service.  A *sticky*
slot stays on the node that has its data, which is its *home*.  The *home label* is the node label
that says so, and also serves as the slot's id.

The log and the tables:

    store            the state machine under Raft, and the leader's loop that commits writes
    sequencer        decides writes on the leader
    batching         decides how long a batch waits for more writes
    entry            the format of a log entry
    apply            applies an entry, identically on every member
    view             read access to the records
    tables           write access to the records
    _copy_on_write   copies a shared table before a write
    rows             how to find, write and delete each kind of object, for generic code
    find             looks objects up by id, name or prefix
    usage            an index of the resources that each node's tasks use
    marks            the keys by which nodes are indexed
    encryption       tells which nodes encrypt their traffic, and when all have begun to
    stacks           copies objects into stack revisions, and finds the objects of a revision

History and time:

    history          a bounded log of events
    recording        derives those events from entries
    clock            cluster time, the clock that all managers share
    stored_times     lists the timestamps in the records, and corrects them when that clock is reset

Where data is:

    homes            looks up the present, former and claimed homes of slots
    data_location    tells where a slot's data is
    node_data        changes a node's homes and old copies, and shows them as labels
    losses           records that a slot has lost its home, and finds its backup and mirror
    old_copies       tells which volumes of a spec a node has only as outdated copies
    record_gaps      turns what hosts remember into records, after a restore or a second join
    volume_records   finds the records of a slot's volumes
    shared_volumes   finds the services that use a protected home's volumes from outside it
    volume_requests  changes those records when a user sets a label or removes a node
    saves            looks up the saved copies of a stack's data, and chooses one for a rollback
"""
