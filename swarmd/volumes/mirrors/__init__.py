"""Keeps a copy of a slot's volumes on a second node, by btrfs snapshots and their differences.

The invariant is that a recorded copy is of the data that the slot has now, and that the last copy
of a volume is never deleted.  `plan` begins a new run without a copy whenever the slot's data is
replaced.  `_reverts` stops a home whose disk has gone back behind its mirror.  `retention` deletes
a received snapshot only if a later one of the same volume exists.

A mirror's *source* is the slot's home, and its *target* is the second node.  In each *round*, the
target fetches one snapshot.  A *tree* is the subvolume that holds all volumes of one slot.

plan       the leader chooses the node, records its copies, and moves volumes into the pool (no I/O)
pool       finds a node's pool, and gives volumes their places in it
streams    sends and receives one snapshot
retention  deletes snapshots, and keeps a volume's last copy as an old copy
_reverts   a home finds out that its disk lacks writes which its mirror has
_pool_health  finds out whether a pool still takes writes, and scrubs it
_pool_growth  lets a pool grow with its data, and reports one that fills
keeper     a node makes the rounds that its session names, and serves moves and restores from them
saves      keeps a home's data from before a release, and restores it for an undo
starts     moves small volumes into the pool before a task starts with them
"""
