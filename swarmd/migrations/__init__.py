"""Converts what earlier versions have stored.

The invariant is that the state of every earlier version opens whole, from a disk or a backup.  Most of
it needs no conversion, because a field that a version did not write has its default.  The rest is
converted here, by pure functions of records, so that other code knows only today's forms.  The store
calls them when it loads a snapshot or an entry, the leader before its first decision, and a client
when it opens a backup or receives a project's files.

A migration must give the same result in every version that has it, because managers replay the same
log.  `tests/unit/migrations` fails if a stored key goes without one.

levels             raises the level of a swarm from before 0.6.0, and finds its nodes
backup_passphrase  opens a backup whose passphrase began with a byte order mark
backup_secret      recodes the credentials of backups that were stored as UTF-16
env_files          drops the byte order marks of a project's stored env files
history            the rules by which old log entries became events
home_labels        turns a node's labels into its homes and old copies
moved_volumes      finds the copies that moves left before volumes had records
"""
