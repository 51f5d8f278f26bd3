"""A node fetches the images of a slot that is moving to it, or that may fail over to it.

A *slot* is one replica of a service.  A node that keeps a mirror (a standby copy) of a slot's
volumes also keeps the slot's images, so that a fail-over needs no registry.  To *hold* an image
means to protect it from being pruned.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from msgspec.structs import replace

from swarmd.agent.actions import Pull
from swarmd.errors import EngineError, SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.names import BUILT, short_image
from swarmd.model.storage.mirror import NOT_ARRIVED
from swarmd.ports import Seconds

#: A check is cheap, because it asks only the engine and the leader.
_CHECK_INTERVAL_S: Seconds = 10.0
#: The delay after a failed attempt doubles, because each may cost a registry's quota.
_FIRST_RETRY_S: Seconds = 20.0
_MAX_PULL_RETRY_S: Seconds = 600.0
_MAX_COPY_RETRY_S: Seconds = 60.0
_PULL_TIMEOUT_S: Seconds = 1200.0

#: Pulls an image, and returns why the node still lacks it, or "" on success.  Raises SwarmError.
PrePull = Callable[[Pull], Awaitable[str]]
#: For each image, the pulls to try in turn.
_Images = Sequence[Sequence[Pull]]


class ImageHolder(Protocol):
    """Protects images from being pruned.  `images.holding.HeldImages` implements it."""

    async def hold(self, owner: str, pulls: Sequence[Pull]) -> list[bool]:
        """Replace the owner's images, and return which of them are here.  Raises EngineError."""
        ...

    def release(self, owner: str) -> None:
        """Let go of the owner's images."""
        ...

    def describe_failure(self, owner: str) -> str:
        """Return why a prune could delete one of the owner's images, or "" if it cannot."""
        ...


async def fetch_images(pre_pull: PrePull | None, images: Sequence[Sequence[Pull]]) -> str:
    """Try each image's pulls in turn.  Returns why an image is missing; raises SwarmError."""
    for pulls in images:
        for pull in pulls:
            if pre_pull is None or not (error := await pre_pull(pull)):
                break
        else:  # every pull of this image has failed
            return f"image {short_image(pulls[0].image)} could not be fetched ({error})"
    return ""


class StandbyImages:
    """Keeps the images of a mirrored slot on this node, so that a fail-over needs no registry.

    Without a `holder`, only an attempt to fetch an image shows whether it is here.
    """

    def __init__(
        self, pre_pull: PrePull | None, holder: ImageHolder | None = None, owner: str = ""
    ) -> None:
        self._pre_pull = pre_pull
        self._holder = holder
        self._owner = owner
        #: the images to keep, or None until the leader has named them
        self._images: _Images | None = None
        #: the first pull of each image that the engine does not have under that pull's reference
        self._missing: list[Pull] = []
        #: why the last attempt at each pull's image failed
        self._failures: dict[Pull, str] = {}
        self._is_checked = False
        self._fetch_wakeup = Bell()
        self._report_wakeup = Bell()
        self._checking = asyncio.Lock()
        #: why a task of the slot would lack its image here
        self.problem = ""

    def update(self, images: Sequence[Sequence[Pull]]) -> None:
        """Set the images to keep, and schedule a pull if they have changed."""
        if images != self._images:
            self._images = images
            self._failures = {}
            self._is_checked = False
            self._fetch_wakeup.ring()

    async def run(self) -> None:
        """Fetch the images after each update, and whenever one is lost, until cancelled."""
        delay_s = _MAX_PULL_RETRY_S
        retry_s = _FIRST_RETRY_S
        try:
            while True:
                if await self._fetch_wakeup.wait(delay_s):
                    retry_s = _FIRST_RETRY_S
                await self._check()
                for pulls in self._images or ():
                    if self._holder is None or pulls[0] in self._missing:
                        self._failures |= dict.fromkeys(pulls, await self._fetch(pulls))
                await self._check()
                delay_s = retry_s if self._missing else _MAX_PULL_RETRY_S
                needs_no_registry = all(map(_needs_no_registry, self._missing))
                max_retry_s = _MAX_COPY_RETRY_S if needs_no_registry else _MAX_PULL_RETRY_S
                retry_s = min(2 * retry_s, max_retry_s)
        finally:
            if self._holder:
                self._holder.release(self._owner)

    async def watch(self, report: Callable[[str | None], Awaitable[_Images]]) -> None:
        """Look for lost images, and keep the leader informed, until cancelled.

        `report` takes the problem, or None if it is unknown, and returns the images to keep.
        """
        while True:
            with contextlib.suppress(SwarmError):
                self.update(await report(self.problem if self._is_checked else None))
            if not await self._report_wakeup.wait(_CHECK_INTERVAL_S):
                missing_before = self._missing
                await self._check()
                newly_missing = set(self._missing) - set(missing_before)
                if newly_missing:
                    self._fetch_wakeup.ring()

    async def _fetch(self, pulls: Sequence[Pull]) -> str:
        """Return why the image could not be fetched, or ""."""
        try:
            async with asyncio.timeout(_PULL_TIMEOUT_S):
                return await fetch_images(self._pre_pull, [list(map(_skip_if_present, pulls))])
        except TimeoutError:
            return f"its images did not arrive in {_PULL_TIMEOUT_S / 60:.0f} minutes"
        except SwarmError as error:
            return str(error)

    async def _check(self) -> None:
        """Hold the images that are present, and record which ones are missing."""
        async with self._checking:
            images = self._images
            if images is None:
                return
            try:
                present = await self._list_present([pull for pulls in images for pull in pulls])
            except EngineError as error:
                problem = f"its engine did not list its images ({error.message})"
            else:
                self._missing = [pulls[0] for pulls in images if pulls[0] not in present]
                absent = (pulls[0] for pulls in images if present.isdisjoint(pulls))
                problem = next(map(self._describe_absence, absent), "")
                if self._holder and not problem:
                    problem = self._holder.describe_failure(self._owner)
            if problem != self.problem or not self._is_checked:
                self._report_wakeup.ring()
            self.problem = problem
            self._is_checked = images is self._images  # `update` may have run meanwhile

    async def _list_present(self, pulls: Sequence[Pull]) -> set[Pull]:
        if self._holder is None:
            return {pull for pull in pulls if not self._failures.get(pull)}
        answers = await self._holder.hold(self._owner, pulls)
        return {pull for pull, is_here in zip(pulls, answers, strict=True) if is_here}

    def _describe_absence(self, pull: Pull) -> str:
        return self._failures.get(pull) or f"image {short_image(pull.image)} has {NOT_ARRIVED}"


def _needs_no_registry(pull: Pull) -> bool:
    return pull.image.startswith((BUILT, "sha256:"))


def _skip_if_present(pull: Pull) -> Pull:
    return replace(pull, policy=PullPolicy.MISSING) if pull.policy is PullPolicy.ALWAYS else pull
