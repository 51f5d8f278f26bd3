"""Dry runs: a command runs unchanged, with a client that only plans its writes.

dry_run        the flag
client         that client
backup_client  one that asks a backup file instead of a daemon
differences    prints what would change
"""
