"""Chooses nodes for tasks; no I/O.

place        assigns pending tasks to nodes
filters      which nodes are eligible, with a reason for each refusal
refusals     detailed reasons, for `service explain`
readiness    whether the dependencies of a service are met
partners     pairs tasks that share a network namespace or volumes
spread       divides tasks by placement preferences
constraints  `key==value`, `key!=value`
resources    generic resources by kind
"""
