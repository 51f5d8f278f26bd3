"""What nodes and services really use: CPU, memory, disk space and connections.

    reports     what a node tells a manager, and sums over nodes (pure)
    recorder    turns one node's counters into rates, and keeps a day of them (core)

Each node keeps its own figures in memory.  They never enter the Raft log; a manager collects them
when a client asks (`usage.collector`).
"""
