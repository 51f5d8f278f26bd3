"""The invariants that every seed must keep.

Modules:

    checkers            invariants
    agreement           managers agree on leaders, records and responses
    history             linearizability
    room                placement rules
    reaching            traffic reaches the right tasks
    ending              the final state
    fleet_checks        scheduled, autoscaled, rebalanced and stateful services
    application_checks  the five rules of deployments
    ledger              status and messages agree with what clients got
"""
