"""Manages the files of volumes, and the pool: the btrfs file system for mirrored volumes.

The invariant is that a volume's content cannot lead the daemon to the host's other files.
Containers can rearrange a volume while the daemon works in it as root.  So `trees` and `staging`
work through open directories, and `tar` runs confined (`linux.confinement`).

pool          the Pool port: btrfs
pool_setup    makes, enlarges and removes a pool
_scrub_speed  limits how fast a pool is scrubbed
tar           packs and unpacks a volume
trees         the Tree port: single files of a volume
staging       replaces the content of a host's folder, and follows no link
file_systems  tells which file systems keep their files on the network
host_folders  examines a folder of the host that a task mounts
exchange      swaps two paths atomically
free_space    tells whether a disk is nearly full, and makes btrfs free deleted files at once
"""
