"""Pulls images, once for all the tasks that wait for the same one.

If the registry does not answer in time and the node may have an older image of that name, the task
goes ahead with that image, and the pull continues in the background.  Any other pull is cancelled
when no task waits for it.  The engine decides how many layers to fetch at once.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from swarmd.agent.actions import Lost, Pull, Pulled
from swarmd.agent.assigned import SpecKey
from swarmd.config import AgentConfig
from swarmd.engine.archive import pinned_digest
from swarmd.errors import EngineError
from swarmd.model.deployment.rollout import PULL_POLICY, PullPolicy
from swarmd.model.service import StoredSpec
from swarmd.model.settings import prune_threshold, shares_image, value

log = logging.getLogger(__name__)

_Key = tuple[SpecKey, str]
#: Gets an image, and calls back once the registry has answered.  Raises EngineError.
FetchImage = Callable[[Pull, Callable[[], None]], Awaitable[Pulled]]


def make_pre_pull(stored: StoredSpec, image: str, registry_auth: str) -> Pull:
    """Return the request with which a node fetches a version's image before it has a task of it."""
    labels = stored.spec.labels
    return Pull(
        image=image,
        version=(stored.service_id, stored.version),
        registry_auth=registry_auth,
        is_shared=shares_image(labels),
        is_pinned=bool(pinned_digest(stored.spec.image)),
        prune_at=prune_threshold(labels),
        policy=PullPolicy(value(labels, PULL_POLICY)),
        shared_image=stored.shared_image,
    )


def make_copy_request(pull: Pull) -> Pull:
    """Return the request for a version's shared image, which asks no registry."""
    return replace(pull, image=pull.shared_image, is_shared=True, is_pinned=True, shared_image="")


class _ActivePull:
    """A pull in progress, and the number of its waiters."""

    task: asyncio.Task[Pulled | Lost]

    def __init__(self, answer_deadline: float) -> None:
        #: set when the registry has responded, or the pull has ended
        self.has_response = asyncio.Event()
        self._answer_deadline = answer_deadline
        self.waiters = 0
        #: whether a task went ahead with the local image, so that the pull goes on without waiters
        self.is_detached = False

    async def wait_for_registry(self) -> bool:
        """Wait for the registry's first response, and return whether it came in time."""
        try:
            async with asyncio.timeout_at(self._answer_deadline):
                return await self.has_response.wait()
        except TimeoutError:
            return False


class Pulls:
    """Runs the image pulls of one node, as tasks of `group`."""

    def __init__(self, fetch: FetchImage, config: AgentConfig, group: asyncio.TaskGroup) -> None:
        self._fetch = fetch
        self._config = config
        self._group = group
        #: the pulls in progress, by spec version and image name
        self._active: dict[_Key, _ActivePull] = {}

    async def bring(self, action: Pull) -> Pulled | Lost:
        """Wait for the image.  Tasks with the same spec version share one pull."""
        pull = self._active.get(_make_key(action)) or self._start(action)
        pull.waiters += 1
        try:
            if action.is_needed or await pull.wait_for_registry():
                return await asyncio.shield(pull.task)
            pull.is_detached = True
            return Pulled(is_late=True)
        finally:
            pull.waiters -= 1
            if not (pull.waiters or pull.is_detached):
                pull.task.cancel()
                self._forget(_make_key(action), pull)

    def _start(self, action: Pull) -> _ActivePull:
        deadline = asyncio.get_running_loop().time() + self._config.registry_s
        pull = self._active[_make_key(action)] = _ActivePull(deadline)
        pull.task = self._group.create_task(self._run(action, pull))
        return pull

    def _forget(self, key: _Key, pull: _ActivePull) -> None:
        """Unregister the pull, so that the next request starts a new one."""
        if self._active.get(key) is pull:
            del self._active[key]

    async def _run(self, action: Pull, pull: _ActivePull) -> Pulled | Lost:
        """Run a pull with a timeout, then wake its waiters and unregister it."""
        try:
            async with asyncio.timeout(self._config.pull_s):
                return await self._pull(action, pull)
        except TimeoutError:
            return Lost(message=f"image not pulled within {self._config.pull_s:g} s")
        except Exception as error:
            # A bug in one pull must not crash the agent for all tasks.
            log.exception("internal error while pulling an image", extra={"image": action.image})
            return Pulled(error=f"internal error: {error!r}")
        finally:
            pull.has_response.set()
            self._forget(_make_key(action), pull)

    async def _pull(self, action: Pull, pull: _ActivePull) -> Pulled | Lost:
        try:
            return await self._fetch(action, pull.has_response.set)
        except EngineError as error:
            if error.is_unreachable:
                return Lost(message=error.message)
            log.warning(
                "could not pull an image", extra={"image": action.image, "reason": error.message}
            )
            return Pulled(error=error.message)


def _make_key(action: Pull) -> _Key:
    return action.version, action.image
