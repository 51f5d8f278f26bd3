"""Frames, TLS, RPC and datagrams: the real ports to other hosts.

    frames             length-prefixed frames (pure)
    rpc                calls and streams, many on one connection (pure)
    caller             the calling side of `rpc` on a Connection
    serve              the answering side
    contexts           SSL contexts from Credentials, a Peer from a certificate
    tls                TLS as an asyncio protocol, with half-close and little memory
    connection_limits  connection limits of the node's port (pure)
    streams            the Network port: TLS streams of frames, datagrams
    datagrams          the Datagrams port: a UDP socket
    prometheus         the Prometheus port: queries for the autoscaler
    https              the Signers port: requests to external CAs
    addresses          "host:port" to its parts and back (pure)

The invariant is that each resource which a peer can take has a limit.  `frames` limits the size of
a frame, `serve` the open calls, `rpc` the unread items of a stream, and `connection_limits` the
connections.  Nothing here knows what the payloads mean.
"""
