"""Moves a Docker swarm to swarmd on the same hosts, and back: `node add --take-over`, `swarm hand-back`.

A slot is one replica of a service, such as `db.1`, whichever task currently fills it.

The invariant is that no slot starts without its data, and that the way back stays open.  The
engines never leave Docker's swarm: its nodes are paused, and its state folder is renamed while the
engines are stopped.  When that swarm returns, it therefore starts no task until each slot can be
given the node with its data.  Before each step, the next stage is recorded on the managers' disks,
so a later command can resume from there.

These modules are pure:

    _record     defines what the managers store: the stage, the nodes, and the slots' places
    _slots      finds where each slot runs, and on which volumes
    _refusals   finds the reasons why a Docker swarm cannot move now
    _move_plan  plans the move, and rehearses it against an empty swarm
    _back_plan  plans the way back
    _scripts    the shell scripts for the hosts

These act:

    _engines    API clients that reach a host's engine or swarmd through ssh, as root
    _site       runs steps on all hosts, and keeps the record
    _secrets    reads the data of Docker's secrets
    _docker     sets Docker's swarm aside, and brings it back
    _placing    starts each of Docker's slots on the node with its data
    _swarmd     forms the new swarm, and halts it
    _addressing remembers on this machine how to reach the swarm
    take_over   `node add --take-over`
    hand_back   `swarm hand-back`
"""
