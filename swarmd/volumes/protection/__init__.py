"""`swarmd protect` on the managers.  All modules are pure.

homes   a project's homes, and which of them can become one
plan    decides on pools, moves and settings
status  what the first copies wait for, what a dead host costs, and what is exposed
"""
