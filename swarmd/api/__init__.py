"""Docker's HTTP API: swarmd answers requests about the swarm and passes the rest to the engine.

The path of a request.  From `front` on, no code deals with HTTP or sockets.

    listen inherited      bind the sockets, or take them from systemd
    server                speaks HTTP
    routes versions       find the route and negotiate the API version
    elsewhere             routes requests to containers on other nodes
    container_lookup      decides which container a name or id means
    secret_guard          keeps secrets out of `docker cp`
    trace                 names the clients of requests that can reveal secrets
    passthrough hijack    proxy requests and raw streams to the engine
    front                 passes a `message.Request` to its handler
    read respond listing  help handlers parse requests and build responses

Merged handlers combine the cluster's data with the engine's, which they get through `api.proxy.upstream`:

    merged info        ping, version, info, new volumes
    merged_containers  containers
    merged_events      events
    merged_networks    networks, using the pure `api.proxy.network_views` and `api.proxy.documents`
    known_networks     replaces bridge names with the names of cluster networks
    attaching          containers that join networks

`handlers` collects the cluster's handlers.  `leader` forwards their requests to the leader, `cluster`
is their interface to the daemon, and `api.writes.levels` refuses what older managers cannot read.

    swarm swarm_settings  with `api.writes.swarm` and `api.docker.external_ca`
    nodes                 with `api.writes.node`
    services              with `api.writes.service` and `api.writes.payload_refs`
    networks              with `api.writes.network`, `api.writes.subnet_checks` and `api.docker.network_members`
    payloads              with `api.writes.payload`
    tasks logs events     read only

Endpoints beyond Docker's:

    vacating              stops this node's tasks before its engine or host stops
    doctor                diagnoses hosts, also outside a swarm
    explaining            explains why a service does not run
    job_runs              runs a job with other arguments
    rebalancing           spreads running tasks evenly, on request
    forecasting planning  predict the effect of changes and of requests
    usage metrics         what nodes and services use, as JSON and for Prometheus
    offline               the same predictions from a backup
    history               past events and past states
    stacks                revisions of stacks, with `api.writes.rollback`, `api.writes.atomic` and `api.writes.cleanup`
    saved_plans           saves plans, and applies each as one `api.writes.transaction`
    state_index           tells pollers whether anything has changed
    users                 accounts of the web console
    leadership            transfers leadership
    backup                exports and restores the swarm's state
"""
