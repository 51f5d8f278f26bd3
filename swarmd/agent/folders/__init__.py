"""Brings a project's files into their volumes on this node (docs/reference/folders.md).

local      finds a folder's volumes, and decides which version they get
store      keeps the versions, and merges one into the volume
downloads  gets a version that the store lacks from the swarm's backups
"""
