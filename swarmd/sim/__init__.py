"""A cluster in one process, from a seed; never imported by the product.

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

    run      one seed: boot, inject faults, heal, check
    many     thousands of seeds in a row
    outcome  a seed's settings and result
    trace    the digest of a run
    story    prints the events of one object

Run `python -m swarmd.sim --seed 7`.  `--story alpha` prints what happens to a service, task or
host.  For more detail, set `World.trace.listener` and turn logs on.  None of this affects the run.
"""
