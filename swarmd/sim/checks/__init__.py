"""The invariants that every seed must keep.

Checks only observe. Those for safety look at each new state of the store and each action of an
engine, and call `World.violate`. Those for liveness look at the final state, once all faults are
healed, and return what is still wrong with it.

    checkers            the invariants of tasks, nodes and addresses
    agreement           managers agree on leaders, records and responses
    history             the clients' operations are linearizable
    room                the placement rules
    reaching            traffic reaches the right tasks
    ending              the final state
    fleet_checks        scheduled, autoscaled, rebalanced and stateful services
    application_checks  the five rules of deployments
    ledger              status and messages agree with what clients got
"""
