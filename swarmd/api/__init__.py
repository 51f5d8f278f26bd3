"""Docker's HTTP API: swarmd answers requests about the swarm and passes the rest to the engine.

The path of a request.  From `dispatch` on, no code deals with HTTP or sockets.

    listen socket_activation  bind the sockets, or take them from systemd
    remote                    the TLS listener of managers
    connections               who is at the other end
    server send               speak HTTP
    routes versions           find the route and negotiate the API version
    audit                     names the clients of requests that can reveal secrets
    dispatch                  passes a `message.Request` to its handler
    handlers                  collects the cluster's handlers
    leader                    forwards their requests to the leader
    cluster                   their interface to the daemon
    read respond listing      help them parse requests and build responses

The handlers:

    access/      what callers with less than all rights may do and see
    docker/      Docker's endpoints for the swarm's objects
    extensions/  the endpoints that Docker lacks, under `/swarmd/`
    proxy/       what the engine answers, alone or merged with the cluster's data
    writes/      decides each write against the cluster's state
"""
