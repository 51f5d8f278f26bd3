"""Docker's labels on the container of a task, how filters match labels, and which are new."""

from collections.abc import Iterable, Mapping

NODE_ID_LABEL = "com.docker.swarm.node.id"
SERVICE_ID_LABEL = "com.docker.swarm.service.id"
TASK_ID_LABEL = "com.docker.swarm.task.id"
SERVICE_NAME_LABEL = "com.docker.swarm.service.name"
TASK_NAME_LABEL = "com.docker.swarm.task.name"
#: A spec reads this setting itself, and the table of settings depends on specs.
ONE_SHOT_LABEL = "swarmd.one-shot"
#: In JSON, the labels of routes, probes and canaries begin so.  Older managers would ignore them.
TRAFFIC_LABELS = (b'"swarmd.route', b'"swarmd.ready"', b'"swarmd.live"', b'"swarmd.canary')


def has_labels(labels: Mapping[str, str], wanted: Iterable[str]) -> bool:
    """Whether the labels match every `key` and `key=value` filter in `wanted`."""
    for label in wanted:
        key, is_pair, value = label.partition("=")
        if key not in labels or (is_pair and labels[key] != value):
            return False
    return True
