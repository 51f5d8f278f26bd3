"""Feature levels of nodes: a task runs only on nodes that support its whole spec.

A node says its level when it describes itself.
"""

from swarmd.model.container_options import NO_OPTIONS, options_of
from swarmd.model.spec import ServiceSpec

#: Of a node that reports none.
FIRST_LEVEL = 1
#: From which level on there are secrets and configs.
PAYLOADS_LEVEL = 2
#: From which level on a node's record says that it left.
NOTED_LEAVES_LEVEL = 2
#: From which level on the version of a spec keeps the digest of its image.
DIGESTS_LEVEL = 2
#: From which level on there are jobs.
JOBS_LEVEL = 2
#: From which level on a reservation may name the unit of a generic resource.
NAMED_UNITS_LEVEL = 2
#: From which level on managers can be locked.
LOCK_LEVEL = 3
#: From which level on a node renews its certificate when another root signs.
ROTATION_LEVEL = 3
#: From which level on plain containers have records.
PLAIN_CONTAINERS_LEVEL = 3
#: From which level on nodes make networks by themselves.
NODE_LOCAL_LEVEL = 4
#: From which level on networks can be encrypted.
ENCRYPTION_LEVEL = 4
#: From which level on networks can have IPv6 addresses beside the others.
IPV6_LEVEL = 4
#: From which level on addresses of a network can be set aside.
AUXILIARY_LEVEL = 4

#: From which level on jobs can have a schedule: an older leader would begin them at once.
SCHEDULES_LEVEL = 5
#: From which level on a task records why its node was chosen.
CHOICES_LEVEL = 5
#: From which level on adjacent subnets of an overlay share its bridge.
SUPERNET_LEVEL = 6
#: From which level on containers can have devices and privileges, and tasks can have partners.
CONTAINER_OPTIONS_LEVEL = 6
#: From which level on changes carry reasons, and managers record the history.
HISTORY_LEVEL = 6
#: From which level on stacks have revisions, and plans can be saved.
STACKS_LEVEL = 6
#: From which level on services can be autoscaled and rebalanced.
SCALING_LEVEL = 6
#: From which level on the cluster's record holds the console's users.
USERS_LEVEL = 6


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
        ENCRYPTION_LEVEL if spec.is_encrypted else FIRST_LEVEL,
    )
