"""Handles the requests that the Docker engine answers, alone or together with swarmd.

The engine's answers reach the client unchanged, except where the swarm adds to them or hides its
own bridges.  To keep that invariant, passed requests are streamed and never parsed, and merged
handlers keep each JSON field raw, so that fields which swarmd does not know survive.

    passthrough hijack  proxy requests and raw streams
    forward             connects a client to a port of a container
    remote_containers   routes requests to containers on other nodes
    container_lookup    decides which container a name or id means
    secret_guard        keeps secrets out of `docker cp`

*Merged* handlers combine the cluster's data with the engine's, which they get through `upstream`:

    system info        answer ping, version and info, and the calls for volumes
    containers events  list containers, and merge the engine's events with the cluster's
    networks           serves the engine's and the cluster's networks under the same paths
    network_views      finds and filters networks in such a merged list
    documents          reads and extends the engine's JSON without losing unknown fields
    network_names      replaces bridge names with the names of cluster networks
    network_connect    connects standalone containers to cluster networks
"""
