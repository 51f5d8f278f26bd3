"""Adds to a loaded file what `swarmd up` needs for the project to behave as under Compose.

The package is pure: the disk and the swarm reach it only as arguments.  Its invariant is that a
service finds the same data as before, or else the plan says so or refuses.  Volumes get names that
follow from the files alone (`mounts`), so every client finds them again.  `layout` gives nested
paths a single volume, and leaves a deployed path as it is.  `data` keeps all services that share a
volume on the node that has it.

The modules use these terms:
    client     the machine on which `swarmd up` runs, and which has the project's folder
    upload     a read-only copy of a mounted path, made of one config or secret for each file
    payload    a secret or a config
    tree       a mounted path together with the mounted paths that are nested in it
    part       a nested path that is mounted as a subpath of the outer path's volume
    store      a second volume beside a folder's volume, which holds the files sent from the client
    home       the node that has a service's data, and on which its tasks therefore run
    take-over  the move of a project and its data from Docker Compose to the swarm

These modules deal with the paths that a project mounts:
    mounts           finds and names the `./paths` that services mount
    binds            decides which of those paths stay bind mounts on a node
    trees            gathers all paths of a project, and groups the nested ones
    layout           decides whether each tree is uploaded or becomes a volume
    path_facts       answers the questions of `layout` about a single path
    deployed_mounts  tells how the deployed services mount a path
    _ties            tells whether services can stay on the node that has a volume
    _conflicts       words the errors and notes about nested paths that cannot share their files
    carry            rewrites the mounts as `layout` has decided, and names anonymous volumes
    versions         computes the next version of the files of a folder that is a volume
    folders          mounts that version
    finder_files     keeps a `.DS_Store` that a deployed service has
    private_files    turns a config into a secret if its file holds private variables
    payload_modes    keeps a secret as private as its file, and warns of other lost modes
    tmpfs            makes a tmpfs world-writable, since it cannot get the requested owner

These modules deal with data:
    data           groups the services that share data, and asks the leader for each group's node
    image_volumes  names the volumes that images declare with `VOLUME`
    adoption       decides which anonymous volumes of deployed tasks are kept, and which start empty
    backups        tells which services a scheduled backup stops
    protection     keeps what `swarmd protect` has set, and extends it to new data
    risks          warns of the data that a deployment abandons, and of the protection that it drops

These modules deal with a take-over:
    take_over        decides what becomes of the data of Compose's containers
    shared_networks  finds the bridges that the project shares with other projects on its host
    inheritance      decides what a service keeps of Compose's container, such as its host name

These modules deal with the other settings of services:
    tasks            sets the replicas, the node and the labels of services
    rollout          adds the labels that make updates safe
    reservations     leaves out the reservations that no node could fit
    hosts            warns of services that depend on their host, but may run on any node
    departures       lists where tasks will not behave as Compose's containers do
"""
