"""The data's way from Docker Compose to a stack, and back (docs/design/take-over.md).

The leader decides (no I/O):

    return_plan   where a hand-back puts each volume, and what the user has to accept
    records       what both directions do to the records of volumes

Compose's node acts:

    installation  lists, stops and restores what Docker Compose has made
    copies        copies its mounts into new volumes
    runner        takes each take-over through its phases, or back
    _journal      what the node saves of a take-over
    _hand_back    fetches the volumes, and puts them in place
    _site         creates and starts Compose's containers again
    calls         a manager asks the nodes, and they answer
"""
