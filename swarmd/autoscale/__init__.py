"""Chooses the number of replicas of autoscaled services.  `model.autoscale` reads their policy.

demand  how many tasks each metric asks for (pure)
scaler  smooths that over time, and makes the change (pure)
loop    reads the metrics and stores the decisions, on the leader
wake    reports connections to services that have scaled to zero, on every node
"""
