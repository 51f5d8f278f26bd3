"""The cluster's data model: frozen structs, their methods, and spec validation.

The other packages share these types.  Their invariant is that a record never changes: a method or
function returns a new one.  So records can be shared without copies or locks, and compared by
value.  The code here takes the time and random bytes as arguments, so the client, the leader and
the simulator derive the same result from the same records.

Records are also the format on disk and between nodes.  A field with a default is left out while it
has that value (`base`), and a new field is used only from the feature level that introduces it
(`features`).  That lets nodes of different versions read each other's records.

    base               the base class of records
    meta               the metadata of every object
    ids                id types and their derivation
    names              valid names of services, images and stacks; advice on failed logins
    labels             Docker's labels, and label filters
    spec               the specs of services and tasks
    mode               replicated or global, service or job
    sameness           whether two specs are equivalent
    settings           swarmd's own settings, stored in labels
    setting_types      the types of their values
    traefik/           reads the labels of Traefik
    usage              what nodes report of their usage, and sums over nodes
    cluster            the cluster's record: its settings, root CA and keys
    time_reset         a correction of cluster time, and the logical time that never goes back
    login              logins at registries
    receiver           receivers of notifications, and what they were told
    user               users, tokens and their rights
    need_words         the words for a field that needs a grant
    grant_advice       the command that gives a caller its missing grants
    node               a node's spec, description and status
    node_names         how a printed command names a node
    node_steps         advice to join, leave, demote or remove a node, and to recover the swarm
    features           the feature level of each release
    service            a service, the versions of its spec, and the status of its update
    task               one attempt to run one container
    reason             why the leader made a change
    history            the stored events of the history
    network            a network's spec and allocation
    payload            secrets and configs
    limits             the maximum sizes of secrets and configs
    generators         the values of generated secrets
    faults             what a node reports of its own faults
    assignment         messages between dispatcher and agent
    log_position       how far a task's log was read

    validation/        checks of a spec
    networking/        the data plane and its parts
    storage/           volumes, homes, and operations on their data
    routing/           HTTP routes: their labels, options, guards and certificates
    containers/        what a task's container may have beyond Docker's service spec
    scheduling/        where and when tasks run, and how many
    deployment/        stacks and projects: their revisions, sources and safeguards
"""
