"""Runs a whole cluster in one process, from a seed. The product never imports this package.

The invariant is that a seed determines its run. The real daemons run on fake ports and in virtual
time, and every random choice comes from the seed. So a failure can be replayed exactly, and `trace`
hashes the events of a run to show that it was.

Packages:

    fakes/      disks, networks, engines, kernels and the other ports
    workloads/  the clients that use the swarm
    checks/     the invariants
    managers/   managers alone, without agents and engines

The simulated environment:

    loop     an asyncio loop in virtual time, shuffled by the seed
    host     a machine and its daemon's process
    world    the hosts, their fakes and their daemons
    faults   fault injection

Running:

    run      runs one seed: boots, injects faults, heals and checks
    many     runs thousands of seeds in a row
    outcome  holds a seed's settings and result
    trace    computes the digest of a run
    story    prints the events of one object

Run `python -m swarmd.sim --seed 7`. `--story alpha` prints what happens to a service, task or
host. For more detail, set `World.trace.listener` and turn logs on. None of this affects the run.
"""
