"""The cluster's data model: frozen structs, their methods, and spec validation.

The other packages share these types.

    base               the base class of records
    meta               the metadata of every object
    ids                id types and their derivation
    names              names of services and images; what to do when a registry wants a login
    labels             Docker's labels, and label filters
    spec               what users ask for
    mode               replicated or global, service or job
    task_api           the socket in a task with `--api discover`
    constraints        parses placement constraints and preferences
    patterns           matches their regular expressions
    sameness           whether two specs are equivalent
    capabilities       Linux capabilities to add and drop
    settings           swarmd's own settings, stored in labels
    setting_types      the types of their values
    rollout            settings that make deployments safe
    routes             HTTP routes and their options, stored in labels
    route_options      parses their headers, rate limits and forward auth
    auth_callbacks     the paths that an auth service may have on the hosts of other stacks
    route_guards       the labels that guard routes, and how one gets lost
    project            the settings with which tasks behave like containers of Compose
    traefik/           reads the labels of Traefik
    dependencies       what a service waits for
    container_options  devices, privileges, sharing and probes, stored in container labels
    container_settings their rows in the table of settings
    grants             which of those a node allows
    schedule           cron schedules of jobs
    autoscale          the autoscaling policy of a service
    usage              what nodes report of their usage, and sums over nodes
    cluster            settings, root CA, keys
    time_reset         a correction of cluster time, and the logical time that never goes back
    certificate        certificates from an ACME directory
    login              logins at registries
    receiver           receivers of notifications, and what they were told
    user               users, tokens and their rights
    node               a node's spec, description and status
    features           what older nodes cannot do
    service            a spec and its state
    task               one attempt to run one container
    reason             why the leader made a change
    history            the stored events of the history
    network            a network's spec and allocation
    payload            secrets and configs
    limits             their maximum sizes
    generators         the values of generated secrets
    stack              revisions of stacks, and saved plans
    branch             the git branch that a stack follows
    faults             what a node reports of its own faults
    assignment         messages between dispatcher and agent

    validation/        checks of a spec
    networking/        the data plane and its parts
    storage/           volumes, homes, and operations on their data
"""
