"""Turns the values of flags into values of the API.  All modules are pure.

parse   numbers, sizes, times, pairs and references
mounts  `--mount`, `--network`, `--secret` and `--config`
ports   `--publish`
ipam    the addresses of a new network
project  those that name a project before the verb
rights   those of the rights of users and tokens
settings the flags of the `swarmd.*` settings
"""
