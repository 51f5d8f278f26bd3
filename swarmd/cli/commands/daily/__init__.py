"""Compose's daily commands, which take the short names of a project's services.

A short name, such as `db` for `shop_db`, means a service of the project in the current directory.
If the project's files name a swarm, the command goes there.  `target` decides this for all commands.

target     finds the project, its services and their tasks
ps logs    list the project's tasks, and print their output
config     prints the merged files
execute    `exec`
run        has the flags of `run`, and creates its one-off service
overrides  adds the ports and mounts of those flags
deployed   derives the service from a deployed one, in a followed project or an app
one_off    derives the one-off service's spec
attach     starts the one-off service, and waits for its end
stopping   `stop`, `start` and `restart`
forward    forwards ports of this machine to a service
terminal   joins this process's terminal to a remote one
"""
