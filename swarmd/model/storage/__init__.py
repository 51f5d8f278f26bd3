"""Volumes, the homes of slots, and operations on their data.

The invariant is that a kept volume has at most one current copy, and that tasks start only on that
one.  `volume_record` says which copy it is, and has all transitions.  The leader sends each task
the stamps that it expects, and the node compares them with those on its disk before a start
(`stamps`).  An operation fills new volumes, and changes the slot's home only in its last commit
(`operation`).  Data that was replaced stays as an old copy.

Modules:

    volumes    the volumes of a spec, and uses that lose data
    per_slot   expands the mount option `per=slot`
    homes      when a node became a slot's home, or ceased to be; its lease
    data_labels  the labels that show a node's homes and old copies
    places     the homes and old copies that a client is told of, and what its plan assumes
    volume_list  the volumes of all nodes, as the API shows them
    home_choice  the node for each group of a project's services that share data
    volume_record  a kept volume with its copies on all nodes, and all its transitions
    stamps     the file that says which data a copy holds, and when a node admits a task to it
    coverage   the mounts that a dump covers, and those that no backup holds
    dumped_parts  what a dump covers in a volume that is mounted by subpaths
    slot_volumes  where a slot that is not sticky has its volumes, and what it has left behind
    loss       a slot that has lost its home, and with it its data
    failover   a slot that goes on from a copy when its host dies, and the writes that it lacks
    mirror     a slot whose volumes a second node copies at an interval
    protection the labels of a protected project, and the messages of `swarmd protect`
    credentials  the password and keys of the backups, and the messages that change the keys
    pool       the layout of the btrfs file system that holds such volumes
    pool_growth  whether and how far its file grows
    writers    containers outside the swarm that write to a task's data
    operation  a move, backup or restore of a slot's data
    saves      a stack's data from before its releases
    take_over  the messages of a take-over from Docker Compose
    handover   the leader's record of a take-over or a hand-back
    folders    the volumes of a project's folders, and how to recognise a database
    merge      the three-way merge of such a folder
    databases  whether a spec starts the server of a known database
    undeclared the stores whose images declare no volume for their data
    migration  whether a version may leave data that another cannot read
"""
