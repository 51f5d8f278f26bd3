"""Frames, TLS, RPC, datagrams, disk, the kernel's tools: the real ports of everything but the engine.

    frames      length-prefixed frames (pure)
    rpc         calls and streams, many on one connection (pure)
    caller      the calling side of `rpc` on a Connection
    serve       the answering side
    contexts    SSL contexts from Credentials, a Peer from a certificate
    tls         TLS as an asyncio protocol, with half-close and little memory
    guests      connection limits of the node's port (pure)
    streams     the Network port: TLS streams of frames, datagrams
    datagrams   the Datagrams port: a UDP socket
    prometheus  the Prometheus port: queries for the autoscaler
    https       the Signers port: requests to external CAs
    disk        the Disk port on a directory
    thread      the thread in which the disk or the kernel blocks
    clock       the Clock and Random ports
    cores       no core dumps
    background  helper processes that outlive the daemon
    kernel      the Kernel port: ip and bridge as processes, nftables
    nftables    libnftables, in the place of an nft process
    nft_batch   a change of backends as netlink messages, without the library (pure)
    nft_sockets sockets to nftables in each network namespace
    conntrack   deletes the closed connections of removed backends
    rtnetlink   neighbours, forwarding entries and routes, without ip and bridge
    listings    links, routes, rules and entries, as the kernel lists them
    listening   the programs that listen at a port
    table_writer  changes tables of nftables without losing a packet
    netlink     kernel notifications of deleted links and changed firewall rules
    memory_files  the MemoryFiles port: folders that no disk ever holds
    meters      the Meters port: /proc and cgroups
    mounts      file systems that never leave memory
    addresses   "host:port" to its parts and back (pure)

Nothing here knows what the frames mean.
"""
