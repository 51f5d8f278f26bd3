"""Lists, moves, backs up and restores the volumes of all nodes.

The invariant is that an operation never leaves a replica with partial data.  A node writes copied
or restored data only into new volumes (`steps`).  At the end it puts the new volumes in place, and
keeps the old data under another name (`local`).  The leader assigns the replica to its new node in
the commit that ends the last phase (`phases`).  If the operation fails earlier, the replica keeps
the data that it had.  Once the node has begun to put the new volumes in place, the replica stays
stopped until that work is finished or a user cancels it.  If the replica's old node is down, the
leader first waits until that node can no longer be running the replica (`_leases`).  The package
`dispatcher` decides where a replica runs.

Terms:

    slot     one replica of a service, such as `db.1`; an operation's `subject` is that name
    sticky   describes a service whose slots stay on the nodes that have their data
    home     the node that has a slot's volumes, and on which the slot therefore runs
    sharers  the services that share one home; one of them is its owner
    switch   the last phase of a move, restore or import, which puts the new volumes in place
    session  a node's connection to the leader, over which the leader assigns work to the node
    lease    how long a home may run a slot without hearing from the leader
    fence    the mechanism that cuts a slot off from the network when its lease ends
    mirror   a regularly updated copy of a slot's volumes on a second node
    stamp    a small file beside a volume's data that says which copy of the volume this is
    dump     the output of a backup command, such as `pg_dump`
    pool     the btrfs file system in which a node keeps mirrored volumes
    trial    a restore into temporary volumes, which tests a backup or a mirror
    save     a snapshot or backup taken before a deployment
    undo     the restore of a save, as part of a rollback

Decide (no I/O):

    states      tells from the records who uses each volume, and which are left over
    lookups     finds homes and nodes in the records
    slots       finds the volumes of a sticky slot, and the nodes that could take it
    slot_folders  finds the host folders that an operation on a slot copies
    requests    checks what a client asks for, and queues it
    empty_start  lets a slot whose home is down start elsewhere without its data
    pins        names the constraints that keep a slot from having a second host
    archive_requests  finds the volume and the node of an import or export
    schedule    queues the backups, prunes and trial restores that are due
    passwords   saves generated secrets before the data that depends on them
    lost_saves  updates the records of saves when a node deletes or renames their copies
    failover    grants leases, and queues the restore of a slot whose host has died
    recovery    forecasts how a slot's data comes back after a disaster
    _outages    computes when a home's outage began, and until when it has taken writes
    _leases     computes until when a home that is down may still run a slot
    renewals    renews a node's leases while it has no session, or before it stops
    departure   decides what becomes of the slots of a node that leaves the swarm
    phases      takes each operation through its phases
    _turns      decides which operations wait for others
    scratch     builds the temporary service into which a dump is loaded
    trial       starts a project's services on the volumes of a trial
    protection  plans a project's backups and mirrors, and checks that they suffice
    orders      builds the leader's orders for a node, and records the node's reports
    messages    defines the types of those orders and reports
    repository  locates the backups, and derives the password of each service
    ancestry    tells this swarm's backups from those of other swarms, even with the same id
    drains      queues the moves of the slots that must leave their homes, as for a drain
    _drain_attempts  decides whether such a move is still needed, and which node it tries next
    former_names  lets backups follow their volumes when a service is renamed
    status      describes an operation to users, and finds what is wrong with the backups

Act:

    loop        the leader's loop around `schedule`, `failover` and `phases`
    runner      a node runs the operations that the leader assigns to it
    dump_errors  hides a task's secrets in the errors of its dump commands
    steps       does a node's work in each phase
    _dumped_files  deletes a database's files from a restored volume, before its dump is loaded
    images      pulls the images of a slot that may come to this node, and keeps them
    local       checks this node's volumes, creates new volumes, and switches the slot to them
    host_folders  checks this node's host folders, stages new content, and switches to it
    _folder_backups  finds which host folders a backup can save, and which of them it has
    anonymous   gives a task's anonymous volume a name
    transfer    copies volumes from one node to another
    archives    carries an import or export between a manager and the node
    mirrors     keeps a copy of a slot on a second node, by btrfs snapshots
    stamps      keeps each volume's stamp on disk consistent with the volume's record
    take_over   a node hands the data of Docker Compose's containers to a stack, and back
    catalog     a manager creates the repository, and lists backups
    repository_watch  the leader notices a repository that is gone, or keys that are refused
    report      a node lists or removes its volumes at a manager's request
    hosts       a node checks its disk and a repository, or makes its pool
    restic      implements the Archive port with restic
    volume_files  implements the VolumeFiles port, and copies with rsync
"""
