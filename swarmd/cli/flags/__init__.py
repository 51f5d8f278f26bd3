"""Turns the values of flags into values of the API.  All modules are pure.

For the flags that Docker has, they follow its syntax and its error messages.

parse     numbers, sizes, times, pairs and references
mounts    `--mount`, `--network`, `--secret` and `--config`
ports     `--publish`
ipam      the addresses of a new network
project   the flags that name a project
rights    the flags for the rights of users and tokens
settings  the flags of the `swarmd.*` settings
"""
