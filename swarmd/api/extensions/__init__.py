"""The endpoints that Docker lacks (docs/reference/api.md).

The invariant is that these endpoints follow the same rules as Docker's. A handler reads the
request, and passes a pure function to `Call.write`, which checks the caller's rights and commits
all changes or none. Predictions run the ordinary handlers on a fork of the state, so a plan and a
deployment are decided by the same code. Handlers that walk many records yield to the event loop, so
that the leader keeps working.

problems       lists the swarm's current problems
receivers      manages the addresses that are notified of problems
explain        why a service does not run
whatif plan    predict the effect of changes, and of requests
offline        makes those predictions from a backup, without a swarm
history        past events and past states
log_search     the logs of present and past tasks, merged by time
stacks         revisions of stacks, and their rollback
projects       where a stack comes from, and what a deployment keeps
branches       the git branches that stacks follow
logins         the swarm's logins at registries
take_over      a project's containers under Docker Compose, and their take-over
quotas         the resource quotas of stacks, and how much of them is booked
expiries       when stacks expire
saved_plans    saves plans, and applies each in one write
_deploy        commits a client's plan at once
_one_write     combines the requests of a plan into one write
steering       pauses, resumes, promotes and aborts updates
job_runs       runs a job with other arguments
rebalance      spreads running tasks evenly, on request
volumes        the volumes of all nodes, and their backups
operations     moves, backups and restores of volumes
images         receives the images that a client has built, and has nodes pull images
http_routes    the HTTP routes, and their faults
usage metrics  what nodes and services use, as JSON and for Prometheus
state_index    tells pollers whether anything has changed
users tokens   accounts, and the credentials of the remote API
reveal         shows the value of a generated secret
doctor         diagnoses hosts, also outside a swarm
doctor_report  builds the doctor's response
_values        hides the values of variables, unless the caller asks for them
_homes         chooses the nodes for a project's data
_left_data     finds the data that a slot has left on another node
_chosen_copy   returns a sticky slot to a node's copy, which changes its home
_protection    plans, sets and shows a project's protection
_pools         enlarges a node's pool
_backup_keys   compares, checks and stores new keys of the backups
_handovers     begins, shows and cancels take-overs and hand-backs
_arrival       imports the objects of a Docker swarm that swarmd takes over
node_logs      the log of a node's daemon
vacate         stops this node's tasks before its engine or host stops
leadership     transfers leadership
time_reset     sets cluster time to the managers' clocks
backup         exports and restores the swarm's state
"""
