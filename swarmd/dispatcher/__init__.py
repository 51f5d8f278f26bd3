"""The leader's decisions, and its side of the agents' sessions.

Invariant: the store is the only record of what the leader has decided.  A node is told to run or
stop a task only after that decision is committed, so a new leader needs nothing from the memory of
the old one.  Three rules keep it so:

- The passes in `control` and `scheduler` are pure.  They compute changes from a view of the store,
  and the control loop commits them.
- `assignments` and `feed` derive what a node is sent from the committed state.
- What an agent reports about its tasks and its node is checked by `statuses` and `nodes`, and is
  committed before a pass acts on it.

Sessions, their deadlines and the nodes' fault reports live in memory.  Each term starts them
afresh, and gives every live node a grace period in which to register again.

    control/    the passes that create, update and stop tasks
    scheduler/  chooses a node for each task
    feed/       what each node must know of networks

    server       the loop: sessions, heartbeats, streams, commits
    wakeups      wakes the sessions' streams
    logs         passes log lines from agents to readers
    down_checks  what is checked before a node is marked down early
    _slow_stops  delays a fail-over while the old node is still stopping the slot's task
    host_watch   whether the host of a node that is down still answers

The modules without I/O:

    sessions       tracks which nodes are alive
    session_facts  builds the message that tells a node its role, managers and leases
    reports        keeps each node's latest report of its faults and its clock
    clones         detects hosts that share a node identity
    nodes          updates node records from sessions
    assignments    the tasks that each node must have
    statuses       filters the agents' reports
    payloads       gives secrets and configs to the nodes that need them
    standalone     addresses of standalone containers
    swarm_logins   which of the swarm's logins an image gets
    images         which nodes get an image, and which images are needed
    local_images   the images that no registry has, and where they are
"""
