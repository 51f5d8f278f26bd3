"""Dry runs: a command runs unchanged, with a client that only plans its writes.

dry_run        the flag
run            runs the command, and prints its plan
backup_client  a client that asks a backup file instead of a daemon
project        prints a project's plan and progress
differences    prints what would change
"""
