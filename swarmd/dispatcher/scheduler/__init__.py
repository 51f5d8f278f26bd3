"""Chooses nodes for tasks.  This package does no I/O.

Invariant: a task is assigned only to a node that passes every filter, counting the tasks that
were placed before it in the same round.  A task that cannot be placed stays PENDING, and its status
says why.

`place` first holds back the tasks that must wait, as `readiness`, `stateful` and `quota` decide.
For the others, `filters` selects the eligible nodes.  `spread`, `ranking` and `load` only choose
among those.  Each assignment is counted against its node at once, so no room is given out twice.

place        assigns pending tasks to nodes
filters      which nodes are eligible, with a reason for each refusal
_engines     whether an engine has the plugins and the platform of a spec
refusals     detailed reasons, for `service explain`
port_claims  on which nodes a published port belongs to a service
readiness    whether the dependencies of a service are met
partners     pairs tasks that share namespaces or volumes
stateful     where and when tasks of sticky and ordered services may start
holders        the homes that hold what a service mounts
local_volumes  when a slot without a home returns to the node with its volumes
former_files   when a project's task returns to the files that its predecessor wrote outside volumes
data_steps   the steps by which a person chooses a copy of a slot's data, or gives one up
lost_data    the advice for slots whose host is down or gone
misplaced_data  why the records of a slot's volumes forbid its start, and how to decide
reverted_data   the advice for a slot whose disk has lost writes that its mirror still has
quota        what services take of their stack's quota, and which tasks wait for it
spread       divides tasks by placement preferences
constraints  checks a node against constraints
topology     constraints on where other tasks are
ranking      weighted preferences and bin-packing
load         estimates how busy nodes are
resources    generic resources by kind
"""
