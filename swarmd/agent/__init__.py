"""The agent of a node: turns the leader's assignments into containers, and reports their statuses.

The invariant is that a task's container is started at most once, and is removed only when it is
known to be unassigned, whenever swarmd or the engine crashes.  `task` derives each step from the
desired, observed and saved state alone, so a restart needs no special path.  `worker` holds back an
action that must not be repeated until its decision is on disk.  `executor` reports a call without
an answer as lost, and the container is then inspected instead of guessed at.  Containers keep
running without a leader.  The exception is a task whose slot (one replica of a service, with its
data) the managers may move to another node.  It runs under a lease, and `leases` stops it when that
expires.

These modules decide, and do no I/O:

    worker       schedules the actions of all tasks of the node
    task         decides one task's next action
    outcome      applies an action's outcome to its task
    local        the desired, observed and saved state of one task
    actions      the actions and their outcomes
    orders       what the worker asks the loop to do
    assigned     tracks the assignments, and ignores deposed leaders
    statuses     changes a task's status
    outbox       queues the statuses to report
    payloads     holds registry credentials in memory
    presence     tracks which tasks have a container here
    probes       decides whether a task is ready and live
    port_wait    decides which ports a task without a health check waits for
    hooks        decides on the commands after a start and before a stop
    masking      hides secrets in error messages
    faults       selects the node's faults to report
    description  builds the node's description
    program_user  decides which user owns a container's private secrets
    records      the formats of the state files
    saving       converts tasks to the content of the state files, and back

These modules act:

    loop         the `Agent`, which runs everything else
    wiring       the ports and hooks that the agent is given
    executor     carries out orders as calls to the engine
    pulls        pulls images
    node_local   creates node-local networks
    files        fetches secrets and configs, and keeps them on a file system in memory
    hosts_files  writes the files that tasks mount as /etc/hosts
    folders/     brings a project's files into their volumes
    inheritance  gives a project's task the files that its predecessor wrote outside volumes
    observe      follows the engine's events and health
    remote_volumes  lists the engine's volumes that have a driver or options
    writes       finds the folders and anonymous volumes that tasks have written to
    prober       runs the probes
    session      keeps the session with the leader
    dispatcher   the interface of the leader's dispatcher
    logs         serves log subscriptions
    log_start    decides where the read of a task's log begins
    state        reads and writes the state files
    homes        remembers which slots have their data here
    leases       stops the tasks whose lease the leader has not renewed in time
    fences       makes the kernel drop those tasks' packets, even if swarmd hangs
    _renewals    renews the leases outside the session
    waiting      a clock that never jumps, and helpers for waiting
"""
