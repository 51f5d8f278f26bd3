"""Volumes, the homes of slots, and operations on their data.

A *sticky* slot stays on the node that has its data, and that node is its *home*.  A *kept volume*
is a named local volume that such a slot writes to.  Several nodes may have a *copy* of it, for
example after a move.  A *stamp* is a small file beside each copy that says which data the copy
holds.

The invariant is that a kept volume has at most one current copy, and that tasks start only on that
one.  `volume_record` says which copy it is, and has all transitions.  The leader sends each task
the stamps that it expects, and the node compares them with those on its disk before a start
(`stamps`).  An operation fills new volumes, and changes the slot's home only in its last commit
(`operation`).  Data that was replaced stays as an old copy.

What a spec says about its data:

    volumes        the volumes that a spec mounts, and warnings about uses that lose data
    per_slot       expands the mount option `per=slot`
    databases      whether a spec starts the server of a known database
    undeclared     recognises Redis and Valkey, whose images declare no volume for their data
    moved_volumes  what becomes of a volume when a new image has its `VOLUME` elsewhere
    migration      whether one version of a service may leave data that another cannot read
    coverage       the mounts that a dump covers, and the mounts that backups leave out
    host_folders   the folders of the host in which a service may keep data
    dumped_parts   what a dump covers in a volume that is mounted by subpaths

Where the data is:

    homes          when a node became a slot's home or ceased to be, and the slot's lease there
    data_labels    the labels that show a node's homes and old copies
    volume_record  the record of a kept volume, with its copies on all nodes
    stamps         the format of a stamp, and when a node lets a task start on a copy
    binding        how a service is bound to its data without a label
    written        the folders and anonymous volumes that hold data once they are written
    slot_volumes   the node on which a slot without a home has its volumes
    volume_list    the volumes of all nodes, as the API shows them
    places         the homes and old copies, as the API shows them
    home_choice    chooses the node for each group of a project's services that share data
    writers        containers outside the swarm that write to a task's data

How it is protected:

    operation      the record of a move, backup or restore of a slot's data
    mirror         the record of a slot whose volumes a second node copies at an interval
    failover       the record of a slot that continues from a copy when its host dies
    loss           the record of a slot that has lost its home, and with it its data
    storage_steps  the advice to restore lost slots, and to hand a project back
    saves          the records of a stack's data from before its releases
    protection     the labels of a protected stack, and the messages of `swarmd protect`
    credentials    the password of the backups, and the keys of their bucket
    pool           the layout of a node's *pool*, the btrfs file system for mirrored volumes
    pool_growth    whether and how far a pool's file grows

Compose projects:

    folders        the volumes of a project's folders, and how to recognise a database's files
    path_names     encodes paths in the names of volumes and uploaded files
    unnamed_volumes  where services get anonymous volumes, and whether names can keep them
    merge          the three-way merge of a project's folder into its volume
    take_over      the messages of a take-over from Docker Compose
    handover       the leader's record of a take-over, or of a hand-back to Compose
"""
