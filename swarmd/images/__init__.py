"""Gets images onto nodes, and off them again. `dispatcher.images` says which are needed where.

Two invariants hold. First, a node never trusts an image that a worker sends: it verifies the copy
against a digest in the spec before its engine loads it. An image that is named only by a tag cannot
be verified, so it is accepted only from a manager. Second, a node removes only images that swarmd
itself has brought, and only after it has asked the leader which images are needed.

    fetch         pulls an image, or copies it from another node
    copies        sends and verifies copies between any two nodes
    sources       answers, on a manager, where images are and which are needed
    pre_pull      makes nodes pull an image before an update starts
    on_nodes      handles a client's request to pull an image on a service's nodes
    built         loads the images that clients have built, and removes unneeded ones
    arrivals      caches the archives of new built images, to pass them on without an export
    _compression  decompresses those archives
    keeping       copies each image that no registry has to several nodes, its keepers
    survey        records, on the leader, which nodes have an image that no registry has
    holding       protects the images that a fail-over needs from `docker image prune`
    renewal       renews the swarm's registry logins with credential programs
    prune         frees a filling disk of images and kept logs, the least useful first
    room          limits how much of a disk images may take, and ends a pull that does not fit
"""
