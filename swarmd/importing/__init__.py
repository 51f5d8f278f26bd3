"""Translates the definitions of other orchestrators into a stack file. This package does no I/O.

The invariant is that no field of the input disappears silently. A translator reads its input through
`fields.Field`, and marks each field that it uses. The report lists every unmarked field as left out,
including those that no translator knows. Where the user has to make up for a loss, the translator
also adds a step: an instruction in the comment at the top of the stack file.

Shared by all systems:

    sources          parses files, and recognises which system they belong to
    fields           reads the input, and records what becomes of each field
    stack            holds the stack that is being built
    output           validates the stack, and renders it with its report

Docker Swarm:

    swarm            translates services, networks, configs and secrets
    listed           checks the objects that a swarm's API lists
    _swarm_data      finds the hosts and anonymous volumes of services

Marathon:

    marathon         translates apps, groups and pods
    marathon_tasks   translates their ports, volumes and health checks

Kubernetes:

    kubernetes       translates workloads and autoscalers
    manifests        finds objects by name or by label
    pods             translates pod specs and containers
    storage          translates their volumes
    claims           finds the PersistentVolume of a claim
    affinity         translates their placement
    variables        translates their environment
    losses           adds steps for the features that a pod loses
    policies         translates priorities and disruption budgets
    exposure         translates Services to aliases and published ports
    ingress          translates Ingress objects to routes
    ingress_options  translates their annotations and secrets
"""
