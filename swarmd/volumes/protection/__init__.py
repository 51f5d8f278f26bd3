"""Plans `swarmd protect`, and reports how well a stack is protected.  All modules are pure.

That command gives a stack's data backups, a *mirror* (a copy on a second node) and a fail-over.  A
*home* is a group of services that stay on one node with the same volumes.  A *pool* is a node's
btrfs file system for mirrored data.

The invariant is that protection never rests on a guess.  `new_homes` refuses if it is uncertain
which copy of a volume is the real one, and `status` judges by the copies that exist, whatever the
labels ask for.

homes   finds the services and homes that the command covers, and which homes can be merged
new_homes  finds the data of services that have no home yet
plan    decides on pools, moves and settings
status  reports which copies exist, what a dead host would cost, and which data has no copy
"""
