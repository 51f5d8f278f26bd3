"""Moves data from Docker Compose to a stack, and back (docs/design/take-over.md).

A *take-over* moves a running Compose project into the swarm, and a *hand-back* returns it to
Compose with the current data.  The *commit* is the step after which the data belongs to the other
side.

The invariant is that the side which gives the data up stays usable until the commit.  In a
take-over, `runner` saves in a `_journal` how to restore Compose before it changes anything, and
restores Compose if anything fails before the commit.  In a hand-back, the swarm's copies stay as
they are until the leader commits.

The leader decides (no I/O):

    return_plan   decides where a hand-back puts each volume, and what the user has to accept
    records       updates the records of volumes, in both directions

Compose's node acts:

    installation  lists, stops and restores what Docker Compose has made
    copies        copies its mounts into new volumes
    runner        takes each take-over through its phases, or reverts it
    _journal      defines what the node saves of a take-over
    _hand_back    fetches the volumes, and puts them in place
    _site         creates and starts Compose's containers again
    calls         a manager asks the nodes, and they answer
"""
