"""Backs up *artifacts*: the built images and the versions of folders that clients have sent.

No registry has them, and they are not in the swarm's state.  Each has one snapshot in the state's
repository.  A node that lacks one for a task gets it from there, through a manager.

    needs    which artifacts a state names, and which snapshots hold them.  Pure
    folders  a node sends a version from its store, or adds one to it
    backups  a manager saves, prunes and reads them; and the calls between nodes
"""
