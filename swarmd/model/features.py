"""Feature levels of nodes: a task runs only on nodes that support its whole spec.

A node says its level when it describes itself.
"""

import re

from swarmd.model.container_options import NO_OPTIONS, options_of
from swarmd.model.spec import ServiceSpec

#: The level of a node that reports none.
FIRST_LEVEL = 1
#: Adds secrets and configs.
PAYLOADS_LEVEL = 2
#: Adds to a node's record that it left.
NOTED_LEAVES_LEVEL = 2
#: Adds the image's digest to each version of a spec.
DIGESTS_LEVEL = 2
#: Adds jobs.
JOBS_LEVEL = 2
#: Adds reservations of named units of a generic resource.
NAMED_UNITS_LEVEL = 2
#: Adds locked managers.
LOCK_LEVEL = 3
#: Adds root rotation: a node renews its certificate when another root signs.
ROTATION_LEVEL = 3
#: Adds records of plain containers.
PLAIN_CONTAINERS_LEVEL = 3
#: Adds node-local networks.
NODE_LOCAL_LEVEL = 4
#: Adds encrypted networks.
ENCRYPTION_LEVEL = 4
#: Adds IPv6 addresses in networks.
IPV6_LEVEL = 4
#: Adds auxiliary addresses of networks.
AUXILIARY_LEVEL = 4

#: Adds scheduled jobs, which an older leader would start at once.
SCHEDULES_LEVEL = 5
#: Adds to a task's record why its node was chosen.
CHOICES_LEVEL = 5
#: From which level on adjacent subnets of an overlay share its bridge.
SUPERNET_LEVEL = 6
#: From which level on containers can have devices and privileges, and tasks can have partners.
CONTAINER_OPTIONS_LEVEL = 6
#: From which level on constraints have more operators than Swarm's, and services can rank nodes.
PLACEMENT_LEVEL = 6
#: From which level on changes carry reasons, and managers record the history.
HISTORY_LEVEL = 6
#: From which level on stacks have revisions, and plans can be saved.
STACKS_LEVEL = 6
#: Sticky and ordered services, and the template function `ordinal`.
STATEFUL_LEVEL = 6

_ORDINAL = re.compile(r"\{\{[^{}]*(?<![\w.$\"-])ordinal\b")
#: From which level on services can be autoscaled and rebalanced.
SCALING_LEVEL = 6
#: From which level on runs of a job can overlap, and have their own arguments.
RUNS_LEVEL = 6
#: From which level on the cluster's record holds the console's users.
USERS_LEVEL = 6
#: Adds pre-pulls, copies of images from managers, and pruning.
IMAGES_LEVEL = 6


def feature_level_needed(spec: ServiceSpec) -> int:
    """The lowest feature level that a node needs to run this spec's tasks."""
    container = spec.task_template.container_spec
    has_files = container is not None and bool(container.secrets or container.configs)
    has_local = any(network.node_local for network in spec.task_template.networks)
    return max(
        PAYLOADS_LEVEL if has_files else FIRST_LEVEL,
        JOBS_LEVEL if spec.mode.kind.is_job else FIRST_LEVEL,
        NODE_LOCAL_LEVEL if has_local else FIRST_LEVEL,
        CONTAINER_OPTIONS_LEVEL if options_of(spec) != NO_OPTIONS else FIRST_LEVEL,
        STATEFUL_LEVEL if _uses_ordinal(spec) else FIRST_LEVEL,
        ENCRYPTION_LEVEL if spec.is_encrypted else FIRST_LEVEL,
    )


def _uses_ordinal(spec: ServiceSpec) -> bool:
    container = spec.task_template.container_spec
    if container is None:
        return False
    texts = (container.hostname, *container.env, *(mount.source for mount in container.mounts))
    return any(map(_ORDINAL.search, texts))
