"""Docker's labels on a task's container, and label filters."""

from collections.abc import Iterable, Mapping

NODE_ID_LABEL = "com.docker.swarm.node.id"
SERVICE_ID_LABEL = "com.docker.swarm.service.id"
TASK_ID_LABEL = "com.docker.swarm.task.id"
SERVICE_NAME_LABEL = "com.docker.swarm.service.name"
TASK_NAME_LABEL = "com.docker.swarm.task.name"
#: This is defined here, not in `settings`, because `spec` reads it and `settings` imports `spec`.
ONE_SHOT_LABEL = "swarmd.one-shot"
#: The bytes by which the labels of routes, probes and canaries can be found in encoded JSON.
#: Docker's engine would store and ignore these labels.
TRAFFIC_LABELS = (b'"swarmd.route', b'"swarmd.ready"', b'"swarmd.live"', b'"swarmd.canary')


def has_labels(labels: Mapping[str, str], wanted: Iterable[str]) -> bool:
    """Whether the labels match every `key` and `key=value` filter in `wanted`."""
    for label in wanted:
        key, equals, value = label.partition("=")
        if key not in labels or (equals and labels[key] != value):
            return False
    return True
