"""`swarmd protect` on the managers.  All modules are pure.

homes   the services and homes that a name stands for, and which homes can become one
new_homes  finds the data of services that have no home yet
plan    decides on pools, moves and settings
status  what the first copies wait for, what a dead host costs, and what is exposed
"""
