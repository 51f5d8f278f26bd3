"""Ranks eligible nodes by a service's weighted preferences, and for bin-packing."""

from collections.abc import Mapping

from swarmd.dispatcher.scheduler.constraints import node_test
from swarmd.dispatcher.scheduler.filters import Candidate
from swarmd.errors import InvalidArgumentError
from swarmd.model.ids import NodeID
from swarmd.model.scheduling.constraints import parse_preferences
from swarmd.model.settings import BINPACK, STRATEGY


class Ranking:
    """Scores nodes for one service; higher is better."""

    def __init__(self, labels: Mapping[str, str]) -> None:
        self._is_binpack = labels.get(STRATEGY) == BINPACK
        self._weights: dict[NodeID, int] = {}
        try:
            self._preferences = [
                (weight, node_test(text)) for weight, text in parse_preferences(labels)
            ]
        except InvalidArgumentError:
            self._preferences = []  # the label was set before swarmd gave it a meaning

    def __bool__(self) -> bool:
        """Return whether it can score one node higher than another."""
        return self._is_binpack or bool(self._preferences)

    def weight(self, one: Candidate) -> int:
        """Return the sum of the weights of the preferences that the node meets."""
        if not self._preferences:
            return 0
        node = one.node
        if node.id not in self._weights:
            self._weights[node.id] = sum(weight for weight, test in self._preferences if test(node))
        return self._weights[node.id]

    def fullness(self, one: Candidate) -> float:
        """Return the node's reserved share of CPU plus that of memory, or 0 without bin-packing."""
        if not self._is_binpack or one.node.description is None:
            return 0
        total = one.node.description.resources
        used = one.usage
        cpu_share = used.nano_cpus / (total.nano_cpus or 1)
        memory_share = used.memory_bytes / (total.memory_bytes or 1)
        return cpu_share + memory_share
