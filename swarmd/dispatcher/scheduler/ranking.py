"""Ranks eligible nodes by a service's weighted preferences, and for bin-packing."""

from collections.abc import Mapping

from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.dispatcher.scheduler.filters import Candidate
from swarmd.errors import InvalidArgumentError
from swarmd.model.constraints import parse_preferences
from swarmd.model.settings import BINPACK, STRATEGY


class Ranking:
    """Scores nodes for one service; higher is better."""

    def __init__(self, labels: Mapping[str, str]) -> None:
        self._packs = labels.get(STRATEGY) == BINPACK
        try:
            self._preferences = parse_preferences(labels)
        except InvalidArgumentError:
            self._preferences = []  # written before the label had a meaning

    def weight(self, one: Candidate) -> int:
        """The sum of the weights of the preferences that the node meets."""
        if not self._preferences:
            return 0
        return sum(weight for weight, text in self._preferences if matches([text], one.node))

    def fullness(self, one: Candidate) -> float:
        """With bin-packing, the reserved share of the node's CPU plus that of its memory."""
        if not self._packs or one.node.description is None:
            return 0
        has, used = one.node.description.resources, one.usage
        return used.nano_cpus / (has.nano_cpus or 1) + used.memory_bytes / (has.memory_bytes or 1)
