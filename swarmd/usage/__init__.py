"""Measures what nodes and services use (CPU, memory, disk, connections), and what clients got.

Measuring never writes to the Raft log.  Each node keeps its own figures in memory, and a manager
collects them when a client asks.  A node that does not answer is left out.  `model.usage` has the
types of the figures.

    recorder   turns one node's counters into rates, and keeps a day of them (pure)
    collector  samples this node, and collects from the others for a manager
"""
