"""Pools, and the files of volumes.

pool          the Pool port: btrfs
pool_setup    makes, enlarges and removes a pool
_scrub_speed  limits how fast a pool is scrubbed
tar           packs and unpacks a volume
trees         the Tree port: single files of a volume
staging       replaces the content of a host's folder, and follows no link
free_space    tells whether a disk is nearly full, and makes deletions count
"""
