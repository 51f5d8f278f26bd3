"""Backs up *artifacts*: the built images and the versions of folders that clients have sent.

No registry has them, and they are not in the swarm's state, so a backup of the state alone could not
start their services again. Each artifact therefore has one snapshot in the state's repository. A
node that lacks an artifact for a task gets it from there, through a manager.

The invariant is that such a snapshot stays as long as the present state or any saved one needs it.
Each backup of the state has a tag for every artifact that it needs, and pruning deletes only the
snapshots that no tag and no stored spec names.

    needs    finds which artifacts a state names, and which snapshots hold them (pure)
    folders  sends a version of a folder from a node's store, or adds one to it
    backups  saves, prunes and reads artifacts on a manager, and makes the calls between nodes
"""
