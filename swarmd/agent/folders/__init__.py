"""Brings a project's files into their volumes on this node (docs/reference/folders.md).

A volume is shared by the project's files and by what the application writes.  The invariant is that
applying a version loses nothing that the application wrote.  So `store` merges the difference
between two versions instead of copying one, saves each file before it replaces it, and journals a
merge so that it can be resumed after a crash.

local      finds a folder's volumes, and decides which version they get
store      keeps the versions, and merges one into the volume
downloads  gets a version that the store lacks from the swarm's backups
"""
