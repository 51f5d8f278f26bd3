"""Docker's HTTP API: swarmd answers requests about the swarm and passes the rest to the engine.

Whichever manager a client asks about the cluster's objects, it gets the leader's answer, and a
write takes effect at most once.  `leader` keeps this invariant: it forwards such requests, and
retries a write under the same request id.  `routes` names the role and the scope of every route,
and `server` and `dispatch` check them before a handler runs.

The path of a request.  From `dispatch` on, no code deals with HTTP or sockets.

    listen socket_activation  bind the sockets, or take them from systemd
    remote                    the TLS listener of managers
    connections               identifies the client of each connection
    server send               read HTTP requests and write the responses
    routes versions           find the route and negotiate the API version
    audit                     records refusals, and the requests that can reveal secrets
    dispatch                  passes a `message.Request` to its handler
    handlers                  collects the handlers for the cluster's objects
    leader                    forwards requests about the cluster to the leader
    cluster                   the handlers' interface to the daemon
    read respond listing      help handlers to parse requests and build responses

The handlers:

    access/      authenticates callers, and limits what they may do and see
    docker/      Docker's endpoints for the swarm's objects
    extensions/  the endpoints that Docker lacks, under `/swarmd/`
    proxy/       what the engine answers, alone or merged with the cluster's data
    writes/      decides each write against the cluster's state
"""
