"""Compose's daily commands, which take the short names of a project's services.

target     finds the project, its services and their tasks
ps logs    what runs, and what it prints
config     prints the merged files
execute    `exec`
run        its flags, and the creation of a one-off service
overrides  its ports and mounts
deployed   takes a followed project's or an app's own spec for it
one_off    derives that service's spec
attach     starts it, and waits for its end
stopping   `stop`, `start` and `restart`
forward    ports of a service on this machine
terminal   joins this process's terminal to a remote one
"""
