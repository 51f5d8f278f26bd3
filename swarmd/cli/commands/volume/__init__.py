"""The commands of `swarmd volume`.

lists       ls, ps and backups
operations  moves, backups and restores, and `node drain`
copy        import and export
pool        the pool of this host
protect     `swarmd protect`
_backup_keys  the keys that it takes, and its file for a rebuild
remove      rm
"""
