"""Chooses the number of replicas of autoscaled services; no I/O.  `autoscale.loop` is the loop.

demand   how many tasks each metric asks for
scaler   smooths that over time, and makes the change
"""
