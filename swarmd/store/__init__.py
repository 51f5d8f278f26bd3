"""The replicated records.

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
volume_requests  turns labels and other decisions of users into transitions of those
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
