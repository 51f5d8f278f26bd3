"""The commands of `swarmd volume`.

The commands only ask and report: the leader and the nodes carry out each operation, so a move,
backup or restore goes on if its command is interrupted.  Only `pool` changes this host directly.

lists       ls, ps and backups
operations  moves, backups and restores
drain       `node drain`, which follows the moves of the node's data
copy        import and export
pool        the pool of this host
protect     `swarmd protect`
_backup_keys  the bucket's keys that `protect` takes, and the file that it writes for a rebuild
remove      rm
"""
