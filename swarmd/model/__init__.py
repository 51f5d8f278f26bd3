"""The cluster's data model: frozen structs, their methods, and spec validation.

The other packages share these types.

    base               the base class of records
    meta               the metadata of every object
    ids                id types and their derivation
    names              names of services and images; what to do when a registry wants a login
    labels             Docker's labels, and label filters
    spec               what users ask for
    mode               replicated or global, service or job
    validate           checks a spec, with Docker's messages
    spec_size          the limits of a whole spec
    pitfalls           warnings about valid settings that are probably mistakes
    task_api           the socket in a task with `--api discover`
    constraints        parses placement constraints and preferences
    patterns           matches their regular expressions
    sameness           whether two specs are equivalent
    capabilities       Linux capabilities to add and drop
    settings           swarmd's own settings, stored in labels
    setting_types      the types of their values
    port_addresses     the addresses on which published ports answer, stored in a label
    routes             HTTP routes and their options, stored in labels
    traefik/           reads the labels of Traefik
    per_slot           expands the mount option `per=slot`
    volumes            the volumes of a spec, and uses that lose data
    homes              when a node became a slot's home, or ceased to be; its lease
    operation          a move, backup or restore of a slot's data
    dependencies       what a service waits for
    container_options  devices, privileges, sharing and probes, stored in container labels
    grants             which of those a node allows
    schedule           cron schedules of jobs
    autoscale          the autoscaling policy of a service
    usage              what nodes report of their usage, and sums over nodes
    cluster            settings, root CA, keys
    user               users, tokens and their rights
    node               a node's spec, description and status
    features           what older nodes cannot do
    needed_level       the level that a node needs for a spec
    service            a spec and its state
    task               one attempt to run one container
    reason             why the leader made a change
    history            the stored events of the history
    network            a network's spec and allocation
    devices            names of swarmd's interfaces and bridges
    standalone         standalone containers in cluster networks
    payload            secrets and configs
    limits             their maximum sizes
    stack              revisions of stacks, and saved plans
    assignment         messages between dispatcher and agent
    dataplane          what a node must know of networks
    dataplane_delta    the data plane split into parts for sending
    segments           overlays with a bridge for each subnet
    dataplane_diff     differences between two data planes
"""
