"""The simulator's implementations of the ports.

Most fakes have two parts. A state object, such as `DiskState`, belongs to a host and outlives its
daemon. A port object, such as `SimDisk`, belongs to one process. The invariant is that a process
which was killed changes nothing more, so a port checks `is_alive` before it writes.

    chance           randomness, and clocks that drift and jump
    disk             a disk that loses unsynced writes
    memory_files     the secrets and configs of tasks
    proxy            the HTTP proxy of routes
    traffic          the counters and the log of that proxy
    vrrp             the routers of the floating address, and their election
    crypto           plain-text certificates
    signers          external CAs, and an ACME directory
    dns_zones        DNS providers, and the servers of their zones
    net              streams and datagrams, with network faults
    engine           the calls to an engine
    engine_state     an engine's containers, and the registry
    engine_requests  the fields that the engine reads of a request
    volumes          copies and backups of volumes
    pool             trees and snapshots of mirrored volumes
    trees            single files in volumes
    kernel           network interfaces, neighbour entries and routes
    meters           counters of CPU and memory
    packets          traces packets through the kernels' tables
    probes           traces probes between nodes
    task_probes      servers whose readiness flaps, and the check of their statuses
    prometheus       the results of Prometheus queries
    notifier         the receivers of messages
"""
