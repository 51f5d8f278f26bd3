"""Chooses the number of replicas of autoscaled services.

A missing figure never changes the number of replicas.  Each metric therefore asks for a range: a
service grows only to its lower end, and shrinks only to its upper end.  Only the leader decides, and
it stores the decision with the service.  `model.scheduling.autoscale` reads the policy.

demand  computes how many tasks each metric asks for (pure)
scaler  smooths the demand over time, and decides the number of replicas (pure)
loop    the leader's loop: reads the metrics and the reports of `wake`, and stores the decisions
wake    each node's loop: reports connections to services that have scaled to zero
"""
