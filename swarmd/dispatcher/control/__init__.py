"""The leader's decisions: passes over a view, run by one loop.

Invariant: a round's decisions depend only on its inputs, which are the view, the time, and what
the leader has heard from the nodes.  They are committed together or not at all.

A *round* is one iteration of the loop, and handles the services that are due.  A *pass* is a pure
function that compares what a service should have with what it has.  It returns changes, and the
time at which it wants to look again.  Delays and attempt counts are kept in the records, so a new
leader continues where the old one stopped.  `draft` lets each pass see the changes of those before
it, and `loop` commits the result as one write.  `work_queue` only saves work: running the passes on
a service that is not due changes nothing.

loop             waits, plans, commits (the only I/O)
passes           the sequence of passes
work_queue       which services are due, and when
inputs           which changes of a node or of the cluster the passes can see
pace             sizes the rounds by the time that the last one took
dependents       finds the services whose placement depends on a service
draft            a copy of the store in which passes see each other's changes
step             what a pass returns
reasons          attaches reasons to changes
slots            groups a service's tasks by slot
replicated       keeps the number of replicas
global_services  keeps one task per node
jobs             runs tasks to completion; schedules and time limits
enforce          stops tasks whose node no longer fits, orphans those whose node is gone
drain            moves tasks off a draining node
data_moves       when a sticky slot must leave its node; its tasks run on while its data is copied
crowding         which replicas leave a node that is above a new limit
rebalance        moves tasks to nodes that have less than their share
preempt          stops tasks of lower priority to make room
homes            pins each slot (replica) of a sticky service to the node with its data
kept_volumes     moves a sticky slot to the node with its data; says which copy a task must find
bindings         binds services to their data without a label
binding_choice   chooses how
slot_volumes     records which nodes have the volumes of slots without a home
restart          replaces tasks that ended
spared           keeps the tasks of a node that is down, while nothing can replace them
stopping         stops, starts and restarts a service on a user's order
update           rolling updates, and their failure actions
canary           starts and stops canaries: new tasks that run beside the old version
outdated         finds the slots that an update has yet to replace
monitor          decides whether the new tasks of an update have failed or worked
prove            records that a version has worked
versions         the last good version, and what a new one inherits
rollback         decides every automatic rollback; makes the change back to an earlier version
kept_settings    the settings that a rollback does not undo, such as where the data lives
database_clients  which services may migrate a database in another service
migrations       finds the data that a new image may have migrated
logins           the newest credentials for each registry
revisions        updates services when their secrets and configs change
allocate         assigns VNIs, subnets, addresses and ports
addresses        finds free addresses, subnets, VNIs and ports
pools            chooses subnets that the hosts do not use
ipv6_pools       chooses IPv6 subnets from the address pools
published        detects conflicts between published ports
reap             deletes records that are no longer needed
roles            derives Raft membership changes from node roles
succession       replaces lost managers
"""
