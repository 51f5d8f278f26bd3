"""Managers alone, without agents and engines, ten times as fast.

Modules:

    council  Raft and the store on hosts
    members  membership changes and replaced disks
    writers  clients of the store
    sitting  one seed: boot, inject faults, heal, check
"""
