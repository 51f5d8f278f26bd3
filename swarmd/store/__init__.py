"""The replicated records.

Invariant: the records are a function of the committed Raft log.  Managers that have applied the
same entries hold the same records, and a view never changes once it is taken.

Only the leader decides.  Its `sequencer` runs each write against the committed state plus the
writes before it, and puts the resulting records into an `entry`.  So `apply` has no conflicts to
resolve, and reads no clock: the entry carries the time.  The feature level keeps a leader from
writing what an older manager cannot read.  `tables` copies whatever a `view` shares before it
changes that, and updates the indexes together with the records.

entry      the format of a log entry
apply      applies an entry, identically on every member
view       read access to the records
tables     write access
_copy_on_write  copies a shared table before a write
rows       one row per kind of object, for generic code
find       looks objects up by id, name or prefix
usage      the resources that each node's tasks use
marks      the keys by which nodes are indexed
homes      looks up the present, former and claimed homes of slots
data_location  tells where a slot's data is
node_data  changes a node's homes and old copies, and shows them as labels
losses     records that a slot has lost its home, and finds its backup and mirror
old_copies  matches the volumes of specs with the nodes' old copies
old_rules  turns old labels, and what hosts remember, into records
volume_records  finds the records of a slot's volumes
volume_requests  turns labels and other decisions of users into changes of those records
stacks     copies objects into stack revisions, and finds those of one
saves      looks up what is saved of a stack's data, and which copy an undo takes
history    a bounded log of events
recording  derives those events from entries
clock      cluster time
stored_times  every time in the records, and how a reset corrects it
sequencer  decides writes on the leader
batching   how long a batch waits for more writes
store      the loop around all of these
"""
