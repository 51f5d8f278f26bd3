"""What `swarmd up` adds to a loaded file, so that the project behaves as under Compose.  Pure.

Modules:

    mounts   what becomes of `./paths` and anonymous volumes
    folders  which of those paths become volumes
    binds    which of them stay bind mounts of a node
    versions  the next version of such a folder's files
    data     which services stay with which data, and what the leader says of their node
    tasks    the replicas, node and labels of services
    rollout  the labels that make updates safe
    backups  which services a scheduled backup stops
    protection  keeps what `swarmd protect` has set, and extends it to new data
    risks    the data and the protection that a deployment leaves behind

    image_volumes  names the volumes that images declare
    adoption       what becomes of the anonymous volumes of deployed tasks; what starts empty
    reservations   leaves out those that no node could fit
    departures     where tasks will not behave as Compose's containers do
    take_over      what becomes of the data of Docker Compose's containers
    shared_networks  which networks are bridges that the project shares with others on a host
    inheritance    what services keep of those containers afterwards
    private_files  makes secrets of the configs that have a commit's given variables
    _old_managers  chooses that node if the leader is too old for it
    finder_files   keeps a `.DS_Store` that an earlier version has uploaded
"""
