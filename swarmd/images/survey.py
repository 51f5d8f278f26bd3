"""The leader's loop that finds out which nodes have the images that no registry has.

In one *survey*, the leader asks nodes for these images, and records the answers in the store. A
node that has such an image *holds* it: it protects the image from `docker image prune` for a
limited time, its *lease*. The *keepers* are the nodes that should have a spare copy.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence

from swarmd.agent.actions import Pull
from swarmd.agent.assigned import SpecKey
from swarmd.agent.pulls import make_pre_pull
from swarmd.dispatcher.images import COPIES, keepers
from swarmd.dispatcher.local_images import (
    is_copied,
    is_useful_on,
    list_local_specs,
    list_saved_specs,
    plan_records,
)
from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.lib.memo import Memo
from swarmd.model.ids import NodeID, RequestID
from swarmd.model.node import Node
from swarmd.model.service import StoredSpec
from swarmd.peers.fan_out import for_ready_nodes
from swarmd.ports import Seconds
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

#: The interval between surveys while something changes, or a copy is missing.
_SHORT_INTERVAL_S: Seconds = 10.0
#: The interval at all other times.
_LONG_INTERVAL_S: Seconds = 30.0
#: The nodes of a new image are recorded once the image is on two nodes, or else after this time,
#: which suffices for making its copies.
_FIRST_COPIES_S: Seconds = 40.0
#: How long one node may take to answer.
_NODE_TIMEOUT_S: Seconds = 20.0
#: How long all nodes together may take.
_SURVEY_TIMEOUT_S: Seconds = 60.0
_MAX_RECORDED_NODES = 32

#: Makes a node hold each of the images that it has, and returns for each image whether the node has
#: it. Raises SwarmError.
HoldOn = Callable[[Node, Sequence[Pull]], Awaitable[Sequence[bool]]]
#: For each spec version and each node that answered, whether the node has the image.
Sightings = Mapping[SpecKey, Mapping[NodeID, bool]]


class ImageSurvey:
    """Asks nodes which images they have, during one leadership term."""

    def __init__(self, store: Store, hold_on: HoldOn) -> None:
        self._store = store
        self._hold_on = hold_on
        self._sightings: Sightings = {}
        #: Wakes `wait` when a survey has ended.
        self._bell = Bell()
        #: the nodes that may be holding an image at this leader's request
        self._nodes_with_leases: set[NodeID] = set()
        self._first_seen_at: dict[SpecKey, Seconds] = {}
        # Both walk all services.  The store returns the same view until it changes.
        self._list_local = Memo(list_local_specs)
        self._list_held = Memo(self._find_held)

    async def run(self) -> None:
        """Run until cancelled."""
        loop = asyncio.get_running_loop()
        last_inputs: object = None
        due_at = 0.0
        while True:
            await asyncio.sleep(_SHORT_INTERVAL_S)
            specs = self._list_held(self._store.view())
            if not (specs or self._nodes_with_leases):
                continue
            nodes = keepers(self._store.glance())
            # A survey starts early if the images or their keepers have changed.
            inputs = list(map(_get_key, specs)), [node.id for node in nodes[:COPIES]]
            if inputs != last_inputs or loop.time() >= due_at:
                last_inputs = inputs
                started_at = loop.time()
                awaits_copy = await self._survey()
                due_at = 0.0 if awaits_copy and len(nodes) > 1 else started_at + _LONG_INTERVAL_S

    async def wait(self) -> Sightings:
        """Wait for a survey whose result has not been returned yet, and return that result."""
        await self._bell.wait()
        return self._sightings

    async def _survey(self) -> bool:
        """Do one survey.  Return whether an image is not recorded yet, or lacks a second copy."""
        await self._record({})  # First record which images may be copied.
        view = self._store.view()
        specs = self._list_local(view)
        answers = await self._ask_nodes(view, self._list_held(view))
        sightings = {key: answers[key] for key in map(_get_key, specs)}
        nodes_by_spec = {
            _get_key(stored): _list_nodes(view, stored, sightings[_get_key(stored)])
            for stored in specs
        }
        now = asyncio.get_running_loop().time()
        self._first_seen_at = {key: self._first_seen_at.get(key, now) for key in nodes_by_spec}
        for stored in specs:
            key = _get_key(stored)
            is_new = stored.image_nodes is None and now - self._first_seen_at[key] < _FIRST_COPIES_S
            if is_new and len(nodes_by_spec[key]) < 2:
                del nodes_by_spec[key]
        await self._record(nodes_by_spec)
        self._sightings = sightings
        self._bell.ring()
        awaits_first_record = len(nodes_by_spec) < len(specs)
        copy_counts = (
            sum(sightings[_get_key(stored)].values()) for stored in specs if is_copied(stored)
        )
        return awaits_first_record or any(count < 2 for count in copy_counts)

    async def _ask_nodes(self, view: View, specs: Sequence[StoredSpec]) -> Sightings:
        """Ask the keepers about all images, and the other nodes about those that the keepers lack."""
        sightings: dict[SpecKey, dict[NodeID, bool]] = {_get_key(stored): {} for stored in specs}

        async def ask(node_ids: set[NodeID], asked_specs: Sequence[StoredSpec]) -> None:
            pulls = [make_pre_pull(stored, stored.spec.image, "") for stored in asked_specs]

            async def ask_node(node: Node) -> None:
                self._nodes_with_leases.add(node.id)
                answers = await self._hold_on(node, pulls)
                for pull, has_image in zip(pulls, answers, strict=False):
                    sightings[pull.version][node.id] = has_image
                if not any(answers):
                    self._nodes_with_leases.discard(node.id)

            await for_ready_nodes(
                view, ask_node, each_s=_NODE_TIMEOUT_S, all_s=_SURVEY_TIMEOUT_S, among=node_ids
            )

        nodes = keepers(view)
        # Nodes that can no longer keep images are forgotten. Their leases expire by themselves.
        self._nodes_with_leases &= {node.id for node in nodes}
        keeper_ids = {node.id for node in nodes[:COPIES]}
        await ask(keeper_ids, specs)
        scarce_specs = [
            stored
            for stored in specs
            if len(_list_useful(view, stored, sightings[_get_key(stored)])) < COPIES
        ]
        other_ids = {
            other.id
            for other in nodes
            if any(is_useful_on(stored, other) for stored in scarce_specs)
        }
        await ask((other_ids | self._nodes_with_leases) - keeper_ids, scarce_specs)
        return sightings

    async def _record(self, nodes_by_spec: Mapping[SpecKey, tuple[NodeID, ...]]) -> None:
        current = self._store.view()
        if not plan_records(current, self._list_local(current), nodes_by_spec):
            return
        write = Write(
            request_id=RequestID(""),
            principal="image copies",
            decide=lambda view, _: plan_records(view, list_local_specs(view), nodes_by_spec),
        )
        try:
            await self._store.write(write)
        except SwarmError as error:
            extra = {"reason": str(error)}
            log.info("could not record where images are, trying again", extra=extra)

    def _find_held(self, view: View) -> list[StoredSpec]:
        """Return the specs whose images nodes should hold.

        They include the specs that an undo of a release would restore. The images of those specs are
        held where they are, but neither copied nor recorded.
        """
        specs = (*self._list_local(view), *list_saved_specs(view))
        return list({_get_key(stored): stored for stored in specs}.values())


def _get_key(stored: StoredSpec) -> SpecKey:
    return stored.service_id, stored.version


def _list_useful(view: View, stored: StoredSpec, answers: Mapping[NodeID, bool]) -> list[NodeID]:
    nodes = (view.node(node_id) for node_id, has_image in answers.items() if has_image)
    return [node.id for node in nodes if node and is_useful_on(stored, node)]


def _list_nodes(
    view: View, stored: StoredSpec, answers: Mapping[NodeID, bool]
) -> tuple[NodeID, ...]:
    """Return the nodes to record as having the spec's image.

    A recorded node that did not answer stays in the list if fewer than `COPIES` others have it.
    """
    nodes = _list_useful(view, stored, answers)
    if len(nodes) < COPIES:
        silent = (node_id for node_id in stored.image_nodes or () if node_id not in answers)
        nodes += filter(view.node, silent)
    return tuple(sorted(nodes)[:_MAX_RECORDED_NODES])
