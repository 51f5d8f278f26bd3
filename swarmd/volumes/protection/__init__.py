"""Plans and judges `swarmd protect` on the managers.  All modules are pure.

The invariant is that protection never rests on a guess.  `new_homes` refuses if it is uncertain
which copy of a volume is the real one, and `status` judges by the copies that exist, whatever the
labels ask for.

homes   finds the services and homes that a name stands for, and which homes can be merged
new_homes  finds the data of services that have no home yet
plan    decides on pools, moves and settings
status  says what the first copies wait for, what a dead host costs, and what is exposed
"""
