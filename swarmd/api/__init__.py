"""Docker's HTTP API: swarmd answers requests about the swarm and passes the rest to the engine.

Whichever manager a client asks about the cluster's objects, it gets the leader's answer, and a
write takes effect at most once.  `leader` keeps this invariant: it forwards such requests, and
retries a write under the same request id.  `routes` names the role and the scope of every route,
and `server` and `dispatch` check them before a handler runs.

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
