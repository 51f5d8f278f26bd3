"""Keeps a copy of a slot's volumes on a second node, by btrfs snapshots and their differences.

A *slot* is one replica of a service, and its *home* is the node with its data.  A mirror's *source*
is that home, and its *target* is the second node.  Both keep the data in a *pool*, a btrfs file
system, where one subvolume (a *tree*) holds all volumes of the slot.  In each *round*, the target
fetches one snapshot of the tree.

The invariant is that the recorded copy belongs to the data that the slot has now, and that the last
copy of a volume is never deleted.  Whenever the slot's data is replaced, `plan` restarts the mirror
without a copy.  `_reverts` stops a slot whose home has older data than its mirror.  `retention`
deletes a received snapshot only if a later snapshot of the same volume exists.

plan       the leader chooses the node, records its copies, and moves volumes into the pool (no I/O)
pool       finds a node's pool, and creates the volumes' directories in it
streams    sends and receives one snapshot
retention  deletes snapshots, and keeps a volume's last copy as an old copy
_reverts   a home finds out that its disk lacks writes which its mirror has
_pool_health  finds out whether a pool still takes writes, and scrubs it
_pool_growth  lets a pool grow with its data, and reports a pool that is filling up
keeper     a node runs the rounds of its mirrors, and uses their snapshots for moves and restores
saves      keeps a home's data from before a deployment, and restores it for a rollback
starts     moves small volumes into the pool before a task starts with them
"""
