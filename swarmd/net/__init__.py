"""Frames, TLS, RPC and datagrams: how a node talks to other hosts.

"The X port" below is the production implementation of the interface X in `swarmd.ports`.

    frames             length-prefixed frames (pure)
    rpc                calls and streams, many on one connection (pure)
    caller             the calling side of `rpc` on a Connection
    serve              the answering side of `rpc` on a Connection
    contexts           SSL contexts from Credentials, a Peer from a certificate
    tls                TLS as an asyncio protocol, with half-close and little memory
    connection_limits  limits the connections to the node's TCP listener (pure)
    streams            the Network port: TLS streams of frames, datagrams
    datagrams          the Datagrams port: a UDP socket
    prometheus         the Prometheus port: queries for the autoscaler
    https              the Signers port: requests to external CAs
    addresses          "host:port" to its parts and back (pure)

The invariant is that each resource which a peer can take has a limit.  `frames` limits the size of
a frame, `serve` the open calls, `rpc` the unread items of a stream, and `connection_limits` the
connections.  Nothing here knows what the payloads mean.
"""
