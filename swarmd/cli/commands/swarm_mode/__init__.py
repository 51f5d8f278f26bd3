"""Moves a Docker swarm to swarmd on the same hosts, and back: `node add --take-over`, `swarm hand-back`.

Docker's swarm is never left.  Its nodes are paused, and its folder is renamed while the engines are
stopped.  So it starts no task at its return, until each slot can be given the node with its data.
Before each step, the managers' disks record the next stage, from which any later command goes on.

These modules are pure:

    _record     what the managers keep: the stages, the nodes, and how to place the slots
    _slots      finds where each slot runs, and on which volumes
    _refusals   why a Docker swarm cannot move now
    _move_plan  plans the move, and rehearses it against an empty swarm
    _back_plan  plans the way back
    _scripts    the shell scripts for the hosts

These act:

    _engines    asks a host's engine or swarmd through ssh, as root
    _site       runs steps on all hosts, and keeps the record
    _secrets    reads the data of Docker's secrets
    _docker     sets Docker's swarm aside, and brings it back
    _placing    starts each of Docker's slots on the node with its data
    _swarmd     forms the new swarm, and halts it
    _addressing remembers on this machine how to reach the swarm
    take_over   `node add --take-over`
    hand_back   `swarm hand-back`
"""
