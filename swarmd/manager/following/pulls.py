"""Makes nodes pull a followed tag's new image before an update, and asks for its volumes.

A service *follows* its image's tag if it is to be updated whenever the tag points to a new digest.
The nodes also report the paths that the new image declares with `VOLUME`, so that an update which
would lose data can be refused.

The results are not stored.  A new leader asks again, and the nodes have the image by then.
"""

import asyncio
import logging
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.agent.actions import Pull
from swarmd.agent.pulls import make_pre_pull
from swarmd.dispatcher.images import credentials, references
from swarmd.dispatcher.swarm_logins import header, login_of
from swarmd.errors import SwarmError
from swarmd.images.pre_pull import planned_nodes
from swarmd.images.sources import EnsureOn, PullOn
from swarmd.lib.printable import one_line
from swarmd.lib.tasks import convert_bugs
from swarmd.manager.following.manifests import list_nodes
from swarmd.manager.following.releases import PullResult, decide_image
from swarmd.model.deployment.project import is_compose
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.ids import ServiceID
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import shares_image
from swarmd.ports import Crypto, Seconds, Timestamp
from swarmd.stacks.content import forked
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

_MAX_PARALLEL_PULLS = 16
_TIMEOUT_S: Seconds = 1800.0
_MAX_ERROR_CHARS = 400


class _Attempt(NamedTuple):
    """Identifies one attempt to pull.  If any field changes, the pull starts again."""

    service_id: ServiceID
    spec_version: int
    digest: str
    #: Since when the update is being prepared.
    pending_since: Timestamp


class Puller:
    """Runs the pulls during one leadership term."""

    def __init__(self, store: Store, crypto: Crypto, pull_on: PullOn, ensure_on: EnsureOn) -> None:
        self._store = store
        self._crypto = crypto
        self._pull_on = pull_on
        self._ensure_on = ensure_on
        self._attempts: dict[_Attempt, asyncio.Task[PullResult]] = {}

    def reconcile(self, group: asyncio.TaskGroup, services: Sequence[Service]) -> None:
        """Pull for those of the services whose update is being prepared, and for no others."""
        pending = {key: service for service in services if (key := _identify_attempt(service))}
        for key in [key for key in self._attempts if key not in pending]:
            self._attempts.pop(key).cancel()
        for key, service in pending.items():
            if key not in self._attempts:
                self._attempts[key] = group.create_task(self._attempt(self._store.view(), service))

    def collect_results(self, view: View) -> dict[str, PullResult]:
        """Return the results of the pulls that have ended and still apply, by service id."""
        results = {}
        for key, task in self._attempts.items():
            if not task.done():
                continue
            service = view.service(key.service_id)
            if service and _identify_attempt(service) == key:
                results[str(service.id)] = task.result()
        return results

    async def _attempt(self, view: View, service: Service) -> PullResult:
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                return await convert_bugs(self._pull(view, service), SwarmError, SwarmError)
        except TimeoutError:
            return PullResult("the nodes did not pull the image in time")
        except SwarmError as error:
            return PullResult(str(error))

    async def _pull(self, view: View, service: Service) -> PullResult:
        now = self._store.now()
        current = view.current(service)
        after = forked(view, decide_image(view, service, now), now)
        updated = after.services()[service.id]
        used_node_ids = await planned_nodes(after, updated, now)
        used_node_ids.update(
            task.node_id for task in view.tasks_of(service.id).values() if task.is_active
        )
        ready = [node for node in list_nodes(view, service) if node.is_ready]
        nodes = [node for node in ready if node.id in used_node_ids] or ready[:1]
        image = after.spec(updated).image
        auth = header(self._crypto, login_of(view, image), credentials(view, service))
        # Nodes copy only the images of stored specs, so they cannot share this one yet.
        pull = replace(make_pre_pull(current, image, auth), is_shared=False)
        errors = await self._pull_on_all(nodes, pull)
        if errors and (len(errors) == len(nodes) or not shares_image(current.spec.labels)):
            return PullResult(f"the image could not be pulled on {min(errors)}")
        if not is_compose(current.spec):
            return PullResult()
        lookup = replace(pull, policy=PullPolicy.NEVER)
        volumes = await self._read_volumes(nodes, lookup)
        if volumes is None:
            return PullResult(
                f"no node of {service.name} could name the image's volumes: see `swarmd node ls`"
            )
        former_volumes = await self._read_volumes(
            ready, replace(lookup, image=next(references(current)))
        )
        return PullResult(volumes=volumes, former_volumes=former_volumes or ())

    async def _pull_on_all(self, nodes: Sequence[Node], pull: Pull) -> list[str]:
        """Return the errors.  As in a pre-pull, a node that the leader cannot reach is skipped."""
        remaining = iter(nodes)
        errors = list[str]()

        async def work() -> None:
            for node in remaining:
                try:
                    if error := await self._pull_on(node, pull):
                        errors.append(one_line(f"{node.hostname}: {error}")[:_MAX_ERROR_CHARS])
                except SwarmError as failure:
                    extra = {"image": pull.image, "node": node.id, "reason": str(failure)}
                    log.warning("skipping a node in the pull of a followed tag", extra=extra)

        async with asyncio.TaskGroup() as group:
            for _ in range(_MAX_PARALLEL_PULLS):
                group.create_task(work())
        return errors

    async def _read_volumes(self, nodes: Sequence[Node], lookup: Pull) -> tuple[str, ...] | None:
        """Return the volumes that the image declares, or None if none of the nodes has it."""
        for node in nodes:
            if (answer := await self._ensure_on(node, lookup)).image_id:
                return answer.volumes
        return None


def _identify_attempt(service: Service) -> _Attempt | None:
    state = service.following
    if not (state and state.pending_since):
        return None
    return _Attempt(service.id, service.spec_version, state.latest, state.pending_since)
