"""Dry runs: a command runs unchanged, with a client that only plans its writes.

A dry run changes nothing, and its forecast comes from the same writes that the real command would
make.  `run` keeps both true by replacing only the session's client.

dry_run        adds the flag to a command, and defines `--show-values`
run            runs the command, and prints its plan
backup_client  a client that asks a backup file instead of a daemon
project        prints a project's plan and progress
differences    prints what would change
"""
