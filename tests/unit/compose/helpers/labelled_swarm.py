"""A `Swarm` without a leader: it finds the homes in its nodes' labels, and chooses as a leader does."""

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace

from swarmd.compose import api
from swarmd.compose.project.data import Swarm
from swarmd.model.storage.data_labels import read_homes, read_old_copies
from swarmd.model.storage.home_choice import (
    DataGroup,
    HomeAnswer,
    HomeQuery,
    StackState,
    choose_homes,
    needs_volume_list,
)
from swarmd.model.storage.places import Places, assume_places


@dataclass(frozen=True, slots=True, kw_only=True)
class LabelledSwarm(Swarm):
    """Its answers follow `replace`.  A given `ask_leader` takes the place of its own choice."""

    versions: Callable[[], api.Versions] = api.Versions
    fetch_places: Callable[[], Places] = Places
    ask_leader: Callable[[HomeQuery], HomeAnswer] | None = None

    @property
    def places(self) -> Places:
        homes = defaultdict(list)
        old_copies = defaultdict(list)
        for node_id, node in self.nodes.items():
            for label in read_homes(node["Spec"]["Labels"]):
                homes[label].append(node_id)
            for name in read_old_copies(node["Spec"]["Labels"]):
                old_copies[name].append(node_id)
        labelled = Places(homes=dict(homes), old_copies=dict(old_copies))
        return assume_places(labelled, self.assumptions)

    def choose_homes(self, wanted: Sequence[DataGroup], services: Collection[str]) -> HomeAnswer:
        with_leader = replace(self, ask_leader=self.ask_leader or self._answer)
        return Swarm.choose_homes(with_leader, wanted, services)

    def _answer(self, query: HomeQuery) -> HomeAnswer:
        stack = query.services[0].partition("_")[0]
        state = StackState(stack, self.nodes.keys(), self.services.values(), self.places)
        listed = self.volumes() if needs_volume_list(query, state) else None
        return choose_homes(query, state, listed)
