"""swarmd: Docker Swarm mode as one daemon beside a stock Docker Engine.

Read `docs/design/architecture.md` for the design and the layers of packages, `docs/reference/words.md` for the terms.
Each package's `__init__.py` lists its modules.

    cli         the command line: commands, flags, and all that they print
    console     the web console
    apps        applications from templates
    deploy      the steps of a deployment, shared by cli, console and apps
    packager    builds the package that hosts install
    client      the client of the daemon's API, which those packages use
    daemon      the daemon's process; `swarm init`, `join` and `leave`
    node        what runs on every host, such as the renewal of its certificate
    manager     what a manager adds: the store, the CA's server, the leader's loops
    api         Docker's HTTP API, also for containers on other nodes
    dispatcher  the leader's decisions: replicas, updates, jobs, placement
    agent       runs a node's tasks as containers

    stacks      revisions of stacks, and the outcome of a deployment
    compose     reads Compose files
    importing   converts files of Kubernetes and Marathon
    explain     answers to "why?" and "what if?"
    health      the list of problems, the doctor's probes, notifications
    autoscale   chooses the number of replicas, and wakes services at zero
    usage       measures what tasks and nodes use
    images      pulls, copies and prunes images
    volumes     lists, moves, mirrors, backs up and restores volumes
    artifacts   backs up built images and uploaded folders
    kept_logs   keeps the logs of ended tasks, and searches logs
    routes      HTTP routes and their certificates, for each node's proxy
    entrance    the floating address, and the health path for load balancers

    dataplane   applies a node's networks: bridges, VXLAN, DNS and `ingress`
    ingress     nftables rules of published ports and virtual addresses

    store raft  the replicated records, and the Raft log that replicates them
    migrations  converts what earlier versions have stored
    gossip      detects failed nodes
    ca          rules of tokens and certificates
    peers net   calls between nodes, and their connections
    engine      the client of the Docker Engine
    keepalived  configures and supervises keepalived
    wire        Docker's JSON
    model       the records and specs; `model.settings` has the settings that Docker lacks
    ports       the interfaces (`typing.Protocol`) of all I/O; not network ports
    linux       disk, clock, netlink, nftables
    sim         the simulator
    lib         helpers that know nothing of swarms
"""

__version__ = "0.7.0"
