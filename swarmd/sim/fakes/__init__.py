"""The simulator's implementations of the ports.

Modules:

    chance        randomness, and clocks that drift and jump
    disk          a disk that loses unsynced writes
    memory_files  secrets and configs of tasks
    proxy         the HTTP proxy of routes
    traffic       what that proxy counts and logs
    vrrp          the routers of the floating address, and their election
    crypto        plain-text certificates
    signers       external CAs, and an ACME directory
    dns_zones     DNS providers, and the servers of their zones
    net           streams and datagrams, with network faults
    engine        the calls to an engine
    engine_state  its containers, and the registry
    engine_requests  what it reads of a request
    volumes       copies and backups of their volumes
    pool          trees and snapshots of mirrored volumes
    trees         single files in those volumes
    kernel        interfaces, entries, routes
    meters        counters of CPU and memory
    packets       traces packets through the kernels' tables
    probes        traces probes between nodes
    task_probes   servers whose readiness flaps, and the check of their statuses
    prometheus    results of Prometheus queries
    notifier      receivers of messages
"""
