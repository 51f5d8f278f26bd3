"""Finds where data is and chooses its node on the client, because managers before 0.6 cannot.

Node labels record which node is a service's *home*, the node with its data, and which nodes have
old copies of that data.  No other part of planning a deployment reads those labels.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping

from swarmd.compose import api
from swarmd.model.storage.data_labels import read_homes, read_old_copies
from swarmd.model.storage.home_choice import (
    HomeAnswer,
    HomeQuery,
    StackState,
    choose_homes,
    needs_volume_list,
)
from swarmd.model.storage.places import Places


def read_places(nodes: Mapping[str, api.Node]) -> Places:
    """Return what the nodes' labels show."""
    homes = defaultdict(list)
    old_copies = defaultdict(list)
    for node_id, node in nodes.items():
        labels = node["Spec"]["Labels"]
        for label in read_homes(labels):
            homes[label].append(node_id)
        for name in read_old_copies(labels):
            old_copies[name].append(node_id)
    return Places(homes=dict(homes), old_copies=dict(old_copies))


def answer_query(
    query: HomeQuery, state: StackState, list_volumes: Callable[[], api.VolumeList]
) -> HomeAnswer:
    """Answer as the leader would."""
    return choose_homes(query, state, list_volumes() if needs_volume_list(query, state) else None)
