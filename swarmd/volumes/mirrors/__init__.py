"""A second node always has a copy of a slot's volumes: btrfs snapshots, and their differences.

plan       the leader chooses the node, records its copies, and moves volumes into the pool (no I/O)
pool       a node's pool: its state, and the volumes that enter it
streams    both ends of the transfer of one snapshot
retention  deletes snapshots, and keeps a volume's last copy as an old copy
_reverts   a home finds out that its disk lacks writes which its mirror has
_pool_health  finds out whether a pool still takes writes, and scrubs it
_pool_growth  lets a pool grow with its data, and reports one that fills
keeper     a node makes the rounds that its session names, and serves moves and restores from them
saves      keeps a home's data from before a release, and restores it for an undo
starts     small volumes enter the pool before a task starts with them
"""
