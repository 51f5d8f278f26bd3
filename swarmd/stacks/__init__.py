"""Revisions, deployments and saved plans of stacks. All modules are pure.

The invariant is that the store alone says what a stack was, and how far its deployment is. A
client's write carries its revision in the same log entry, and a deployment is judged only from a
view of the store and the time. So a new leader judges it as the old leader would have.

The history of a stack:

    content           lists the objects of a stack, now and at a revision
    recording         adds revisions to the writes that change a stack
    compare           finds the differences between two revisions
    outcome           decides whether a revision succeeded
    files             finds the revision whose files the stack runs now
    sources           tells whether a stack comes from files, a branch or an app
    uploads           finds the mounted files of `swarmd up` that nothing needs

The progress of a deployment:

    progress          judges how far each service is
    convergence       decides when a command on a single service stops waiting
    crashes           detects crash loops, for deployments and for the list of problems
    stopped           tells a server that has stopped from a one-shot command
    surplus           counts the containers that have yet to stop
    health_wait       decides when an unhealthy update has kept its service down for too long

Rollbacks and data:

    guard             decides which failures roll `swarmd up` back, and whose data forbids that
    partial_rollback  decides which services stay while the others are rolled back
    former_images     warns when an older image is about to run on data that a newer one has used
    unchanged_files   warns that the next deployment undoes a rollback by hand
    saves             decides which writes wait until data is saved or restored
    protection        finds the settings that `swarmd protect` has given a stack
    kept_protection   puts them back into a spec that omits them, like guards and manual settings
    predecessors      finds the services whose routes, ports or volumes a spec takes over

Other rules for a client's write:

    basis             records what a saved plan depends on, and finds what has changed since
    premises          records what the plan of `swarmd up` assumes, and finds what has changed
    manual_settings   finds the settings that a deployment keeps although its files lack them
    docker_socket     decides whether a mount of Docker's socket shows the swarm
    expiring          updates the records of stacks that expire
    branches          finds the git branches that stacks follow, and suspends following
    commits           decides whether a followed commit was deployed
"""
