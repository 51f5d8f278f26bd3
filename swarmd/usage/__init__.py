"""What nodes and services really use: CPU, memory, disk space and connections; also what clients got.

    recorder   turns one node's counters into rates, and keeps a day of them (pure)
    collector  samples this node, and collects from the others for a manager

Each node keeps its own figures in memory.  They never enter the Raft log; a manager collects them
when a client asks.  `model.usage` has their types.
"""
