"""The real ports to the local host: disk, clock, memory, and the kernel's networking.

    disk          the Disk port on a directory
    log_files     the LogFiles port: a directory, and grep
    clock         the Clock and Random ports
    meters        the Meters port: /proc and cgroups
    memory_files  the MemoryFiles port: folders that no disk ever holds
    mounts        file systems that never leave memory
    ca_roots      the root certificates that the host trusts
    core_dumps    disables them
    thread        the thread in which the disk or the kernel blocks
    background    helper processes that outlive the daemon
    programs      runs programs that end with the daemon
    confinement   keeps such a program from being led out of a volume
    sandbox       locks a process out of the host's files
    exec_guard    ends a command in a container when its caller is gone
    peer_socket   gives a program a socket that leads to another node
    arp           asks who has an address
    pool          the Pool port: btrfs
    free_space    tells whether a disk is nearly full, and makes deletions count
    _scrub_speed  limits how fast a pool is scrubbed
    pool_setup    makes, enlarges and removes a pool
    tar           packs and unpacks a volume
    trees         the Tree port: single files of a volume
    task_probes   the TaskProbes port

Networking:

    kernel        the Kernel port, made of the following
    listings      links, routes, rules and entries, as the kernel lists them
    rtnetlink     writes neighbours, forwarding entries and routes
    netlink       queries, and notifications of deleted links and changed firewall rules
    conntrack     deletes the connections of removed backends, and stale UDP flows
    _resets       ends the connections to tasks that are gone
    overlay_sockets  sockets of the host that reach addresses in overlays
    patching      updates the copy of a large file in place
    port_users    the programs that listen at a port
    socket_tables whether a container has clients
    staging       replaces the content of a host's folder, and follows no link
    ruleset       tables of nftables as values, and their differences (pure)
    table_writer  changes such tables without losing a packet
    nftables      runs transactions through libnftables
    nft_batch     encodes a change of backends without that library (pure)
    nft_sockets   sockets to nftables in each network namespace
"""
