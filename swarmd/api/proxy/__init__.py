"""Requests that reach an engine.

The engine's answers reach the client unchanged, except where the swarm adds to them or hides its
own bridges.  To keep that invariant, passed requests are streamed and never parsed, and merged
handlers keep each JSON field raw, so that fields which swarmd does not know survive.

    passthrough hijack  proxy requests and raw streams
    forward             connects a client to a port of a container
    remote_containers   routes requests to containers on other nodes
    container_lookup    decides which container a name or id means
    secret_guard        keeps secrets out of `docker cp`

*Merged* handlers combine the cluster's data with the engine's, which they get through `upstream`:

    system info        ping, version, info, volumes
    containers events  those of the engine and of the cluster
    networks           both kinds, using the pure `network_views` and `documents`
    network_names      replaces bridge names with the names of cluster networks
    network_connect    standalone containers that join networks
"""
