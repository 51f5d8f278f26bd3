"""Pulls images: each only once, however many tasks wait for it.

A task does not wait for a silent registry if the node may have an older image of that name.  The
pull then continues in the background.  Otherwise it is cancelled when no task waits for it.  The
engine decides how many layers to fetch at once.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from swarmd.agent.actions import Lost, Pull, Pulled
from swarmd.agent.assigned import SpecKey
from swarmd.config import AgentConfig
from swarmd.engine.archive import pinned_digest
from swarmd.errors import EngineError
from swarmd.model.rollout import PULL_POLICY, PullPolicy
from swarmd.model.service import StoredSpec
from swarmd.model.settings import prune_threshold, shares_image, value

log = logging.getLogger(__name__)

_Key = tuple[SpecKey, str]
#: Gets an image, and calls back once the registry has answered.  Raises EngineError.
FetchImage = Callable[[Pull, Callable[[], None]], Awaitable[Pulled]]


def make_pre_pull(stored: StoredSpec, image: str, registry_auth: str) -> Pull:
    """The request with which a node fetches a version's image before it has a task of it."""
    labels = stored.spec.labels
    return Pull(
        image=image,
        version=(stored.service_id, stored.version),
        registry_auth=registry_auth,
        is_shared=shares_image(labels),
        is_pinned=bool(pinned_digest(stored.spec.image)),
        prune_at=prune_threshold(labels),
        policy=PullPolicy(value(labels, PULL_POLICY)),
    )


class _UnderWay:
    """One pull, and who waits for it."""

    running: asyncio.Task[Pulled | Lost]

    def __init__(self, patient_until: float) -> None:
        #: the registry has said something, or the pull has ended
        self.is_answered = asyncio.Event()
        self._patient_until = patient_until
        self.waiting = 0
        #: a task started with the local image, so the pull continues in the background
        self.goes_on = False

    async def is_heard(self) -> bool:
        """Whether the registry answers in time."""
        try:
            async with asyncio.timeout_at(self._patient_until):
                return await self.is_answered.wait()
        except TimeoutError:
            return False


class Pulls:
    """The pulls of one node; `group` is where they run."""

    def __init__(self, fetch: FetchImage, config: AgentConfig, group: asyncio.TaskGroup) -> None:
        self._fetch, self._config, self._group = fetch, config, group
        #: by the version of a spec, and the name that it has for its image
        self._under_way: dict[_Key, _UnderWay] = {}

    async def bring(self, action: Pull) -> Pulled | Lost:
        """Wait for the image.  Tasks with the same spec version share one pull."""
        pull = self._under_way.get(_key(action)) or self._begin(action)
        pull.waiting += 1
        try:
            if action.is_needed or await pull.is_heard():
                return await asyncio.shield(pull.running)
            pull.goes_on = True
            return Pulled(is_late=True)
        finally:
            pull.waiting -= 1
            if not (pull.waiting or pull.goes_on):
                pull.running.cancel()
                self._forget(_key(action), pull)

    def _begin(self, action: Pull) -> _UnderWay:
        until = asyncio.get_running_loop().time() + self._config.registry_s
        pull = self._under_way[_key(action)] = _UnderWay(until)
        pull.running = self._group.create_task(self._run(action, pull))
        return pull

    def _forget(self, key: _Key, pull: _UnderWay) -> None:
        """The next task that asks begins another one."""
        if self._under_way.get(key) is pull:
            del self._under_way[key]

    async def _run(self, action: Pull, pull: _UnderWay) -> Pulled | Lost:
        try:
            async with asyncio.timeout(self._config.pull_s):
                return await self._pull(action, pull)
        except TimeoutError:
            return Lost(message=f"image not pulled within {self._config.pull_s:g} s")
        except Exception as error:
            # The last frame above one image: its bug must not end the agent of all tasks.
            log.exception("internal error while pulling an image", extra={"image": action.image})
            return Pulled(error=f"internal error: {error!r}")
        finally:
            pull.is_answered.set()
            self._forget(_key(action), pull)

    async def _pull(self, action: Pull, pull: _UnderWay) -> Pulled | Lost:
        try:
            return await self._fetch(action, pull.is_answered.set)
        except EngineError as error:
            if error.is_unreachable:
                return Lost(message=error.message)
            log.warning(
                "could not pull an image", extra={"image": action.image, "reason": error.message}
            )
            return Pulled(error=error.message)


def _key(action: Pull) -> _Key:
    return action.version, action.image
