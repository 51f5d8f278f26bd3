"""Adds to a loaded file what `swarmd up` needs for the project to behave as under Compose.

The package is pure: the disk and the swarm reach it only as arguments.  Its invariant is that a
service finds the same data as before, or else the plan says so or refuses.  Volumes get names that
follow from the files alone (`mounts`), so every client finds them again.  `layout` gives paths that
lie in one another a single volume, and leaves a deployed path as it is.  `data` keeps all services
that share a volume on the node that has it.

Modules:

    mounts   finds and names the `./paths` that services mount
    binds    which of them stay bind mounts of a node
    trees    gathers all paths of a project, and groups those that lie in one another
    layout   whether each tree is sent, shared or kept as data
    carry    rewrites the mounts accordingly, and names anonymous volumes
    folders  mounts the version of a folder that is a volume
    versions  the next version of such a folder's files
    data     which services stay with which data, and what the leader says of their node
    tasks    the replicas, node and labels of services
    hosts    warns of services that use their host, but whose node the swarm chooses
    rollout  the labels that make updates safe
    backups  which services a scheduled backup stops
    protection  keeps what `swarmd protect` has set, and extends it to new data
    risks    the data and the protection that a deployment leaves behind

    path_facts       what `layout` knows of a single path
    deployed_mounts  how the deployed services mount a path
    _ties            whether services can stay with a volume
    _conflicts       the words for two paths that cannot be reconciled

    image_volumes  names the volumes that images declare
    adoption       what becomes of the anonymous volumes of deployed tasks; what starts empty
    reservations   leaves out the reservations that no node could fit
    departures     where tasks will not behave as Compose's containers do
    take_over      what becomes of the data of Docker Compose's containers
    shared_networks  which networks are bridges that the project shares with others on a host
    inheritance    what services keep of Compose's containers after a take-over
    private_files  makes secrets of the configs that have a commit's given variables
    payload_modes  warns of a secret or config that does not keep its file's mode
    tmpfs          keeps a tmpfs writable for the owner that it cannot have
    _old_managers  chooses the node for data if the leader is too old to do so
    finder_files   keeps a `.DS_Store` that an earlier version has uploaded
"""
