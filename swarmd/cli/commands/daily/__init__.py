"""Compose's daily commands, which take the short names of a project's services.

target     finds the project, its services and their tasks
ps logs    what runs, and what it prints
execute    `exec`
terminal   joins this process's terminal to a remote one
"""
