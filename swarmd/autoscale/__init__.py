"""Chooses the number of replicas of autoscaled services.  `model.scheduling.autoscale` reads their policy.

demand  how many tasks each metric asks for (pure)
scaler  smooths that over time, and makes the change, also from zero (pure)
loop    reads the metrics, takes the reports of `wake` and stores the decisions, on the leader
wake    reports connections to services that have scaled to zero, on every node
"""
