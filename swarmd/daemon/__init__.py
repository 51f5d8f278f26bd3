"""The daemon: the composition root, the only package that knows every part.

The process:

    main       real ports, signals, the API's sockets
    ports      the ports that a daemon is built from
    starting   checks before anything is changed
    daemon     the object behind the API
    life       starts and stops the node
    hooks      callbacks from each part to its owner
    logs       log format
    systemd    readiness and watchdog notifications
    examining  runs the checks of `swarmd doctor`
    exporting  serves `/metrics`

Entering and leaving a swarm:

    founding    creates a swarm and its first records
    joining     exchanges a join token for a certificate
    leaving     notifies the other nodes and cleans up
    recovering  continues with one manager after the majority is lost
    backup      exports a manager's state, also without a leader
    restoring   restores a swarm from a backup
    anew        the effect of both on records and nodes
    summoning   sends the new leader's address to the nodes

Images:

    images         pulls them, or copies them from other nodes
    image_copies   verified copies between any two nodes
    image_source   a manager's answers about them
    image_pruning  removes unneeded ones when the disk fills
    pre_pull       the leader has nodes pull them before an update

Every node:

    node         a node in a swarm
    node_settings  what it is started with
    identity     the node's identity on disk
    sealing      encrypts its keys with the unlock key
    renewing     renews its certificate
    addresses    listen and advertise addresses
    moving       follows a change of the host's address
    methods      the calls between nodes, and who may make them
    incoming     the node's port and its connections
    links        connections to managers
    trust        verifies callers and servers
    dispatching  the agent's client of the dispatcher
    following    chooses the manager that the agent calls
    liveness     verifies repeated reports that a node is dead
    relocations  verifies reports that a manager has another address
    witness      checks whether another node is alive
    visits       requests to another node's API
    inventory    a manager's lists of the other nodes' standalone containers
    autoscaling  reads metrics and scales services, on the leader
    waking       reports connections to services that have scaled to zero
    measuring    samples usage, and collects it from other nodes

Managers:

    managing      starts and stops the manager as the node's role changes
    manager       what a manager adds to a node
    leading       the leader's loops
    enlisting     the rules for becoming a Raft member
    membership    keeps Raft's members in sync with the node records
    handing_over  transfers leadership
    authority     the CA's calls
    issuing       signs certificates with the swarm's key or an external CA
    rotating      completes a root rotation
    locking       applies autolock changes to the disk
    gossip_keys   rotates the gossip key twice a day, and all keys after a removal
    secret_keys   destroys the keys of removed secrets
    atomic_deployments  watches them, and takes failed ones back
    stack_cleanup deletes expired plans and the revisions of removed stacks

Networking:

    planestream  receives the data plane from the leader
    serving      decides which of its backends no longer serve
    sifting      leaves those out
    dataplane    passes it to the network loops
    withdrawals  announces stopping tasks to other nodes
    mailboxes    delivers those announcements, also behind NAT
    plain        standalone containers in cluster networks
    nameservers  the host's current name servers
"""
