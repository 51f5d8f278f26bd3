"""Translates the definitions of other orchestrators into a stack file.  Does no I/O.

    fields      reads the input, and records what becomes of each field
    sources     parses files, and recognises their system
    stack       the stack that is being built       output      validates and renders it
    swarm       Docker Swarm's objects              marathon    apps, groups and pods
    listed      checks the objects that a swarm's API lists
    _swarm_data   the hosts and anonymous volumes of a swarm's services
    kubernetes  workloads and autoscalers           manifests   finds Kubernetes objects
    pods        pod specs and containers            storage     their volumes
    affinity    their placement                     exposure    Kubernetes Services
    variables   their environment                   policies    priorities, disruption budgets
    ingress     Ingress objects, as routes          ingress_options   their annotations and secrets
    claims      the PersistentVolumes of claims     losses      steps for what a pod loses
    marathon_tasks   the ports, volumes and health checks of Marathon

A translator marks each field that it uses.  The report lists all others as left out, so a field
that no translator knows cannot disappear silently.
"""
