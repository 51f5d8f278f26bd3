"""Simulates managers alone, without agents and engines, which is ten times as fast.

It tests the invariant of Raft and the store: whatever fails, all managers agree, and the writes that
clients were told of are linearizable. A *council* is such a cluster, and a *sitting* is its run.

    council  runs Raft and the store on simulated hosts
    members  changes the membership, and replaces disks
    writers  sends competing requests to the store
    sitting  runs one seed: boots, injects faults, heals and checks
"""
