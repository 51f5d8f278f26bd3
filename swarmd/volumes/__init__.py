"""The volumes of all nodes: lists, moves, backups and restores.  `dispatcher` decides where a slot runs.

Decide (no I/O):

    states      tells from the records who uses each volume, and which are left over
    lookups     finds homes and nodes in the records
    slots       the volumes of a sticky slot, and the nodes that could take it
    requests    checks what a client asks for, and queues it
    archive_requests  finds the volume and the node of an import or export
    schedule    queues the backups, prunes and trial restores that are due
    passwords   saves generated secrets before the data that depends on them
    lost_saves  keeps the records of saves true when a node deletes or renames their copies
    failover    grants leases, and queues the restore of a slot whose host has died
    recovery    forecasts how a slot's data comes back after a disaster
    _outages    since when a dead host cannot serve, and until when it has taken writes
    _leases     until when it may still run the slot, for which every restore waits
    renewals    renews leases outside a session
    departure   what becomes of the slots of a node that leaves the swarm
    phases      takes each operation through its phases
    _turns      which operations wait for others
    scratch     the service into which a dump is loaded
    trial       starts a project's services on the volumes of a trial
    protection  plans and judges the protection of a whole project
    orders      what the leader tells a node of an operation, and what it accepts from it
    messages    the types of those orders and reports
    repository  where backups are, and the password of each service
    ancestry    tells the swarm's own backups from those of its twins
    drains        finishes a drain with data
    former_names  lets backups follow their volumes when a service is renamed
    status      an operation as users see it, and what is wrong with the backups

Act:

    loop        the leader's loop around `schedule`, `failover` and `phases`
    runner      a node runs the operations that its session names
    dump_errors  hides a task's secrets in the errors of its dump commands
    steps       its work in each phase
    images      it fetches and holds the images of a slot that may come to it
    local       its volumes: checks, new ones, the switch
    anonymous   gives a task's anonymous volume a name
    transfer    copies volumes from one node to another
    archives    carries an import or export between a manager and the node
    mirrors     keeps a copy of a slot on a second node, by btrfs snapshots
    stamps      keeps the stamps on the disks and the records of volumes in step
    take_over   a node hands the data of Docker Compose's containers to a stack, and back
    catalog     a manager creates the repository, and lists backups
    repository_watch  the leader notices a repository that is gone, or keys that are refused
    report      a node lists or removes its volumes, and a manager asks for that
    hosts       a node checks its disk and a repository, or makes its pool
    restic      the Archive port
    volume_files  the VolumeFiles port: rsync
"""
