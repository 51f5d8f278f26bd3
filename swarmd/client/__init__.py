"""What the command line and `deploy` share as clients of the daemon's API.

A write is never repeated in a way that could apply it twice.  `managers` repeats only reads on
another manager, and refuses to send an unconfirmed write to a different one.  `polling` repeats
only functions that are safe to repeat.

    http          HTTP/1.1 over a unix or TCP socket; blocking, plain JSON in and out
    ssh           forwards a daemon's socket from another host
    remembered    the swarm that commands go to, and the logins of its hosts
    named_swarms  further swarms, by the names that the user gave them
    managers      sends requests to one of a swarm's managers that works
    manager_choice  decides which manager to use
    https         verifies a manager's remote API by a token
    duplex        a raw stream in both directions, also over TLS
    planned       a client that only plans its writes
    digests       pins an image to its digest
    docker_swarm  reads the objects of a swarm, for an import or a take-over
    expiries      reads and changes when stacks expire
    payload_refs  finds the secrets and configs that services name
    services      reads a service's spec, and the warnings about it
    nodes         changes a node's spec, in spite of other writers
    polling       the one way to wait, which outlasts a change of leader
    background    does optional work in another thread
    progress      reports on a step that takes long
    operations    chooses a backup by its time, and follows moves and restores
    undo          follows a rollback with data
    files         reads the files that a user names

It prints nothing.  Every command imports a part of it, so it uses the standard library only.
"""
