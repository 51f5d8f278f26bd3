"""A node fetches the images of a slot that is moving to it, or that may fail over to it."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from msgspec.structs import replace

from swarmd.agent.actions import Pull
from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.names import short_image
from swarmd.ports import Seconds

#: Somebody may prune an image that no container uses.  Each attempt may cost a registry's quota.
_CHECK_INTERVAL_S: Seconds = 600.0
_PULL_TIMEOUT_S: Seconds = 1200.0

#: Returns why the node lacks the image, or "".  Raises SwarmError.
PrePull = Callable[[Pull], Awaitable[str]]


async def fetch_images(pre_pull: PrePull | None, images: Sequence[Sequence[Pull]]) -> str:
    """Try each image's pulls in turn.  Returns why an image is missing; raises SwarmError."""
    for pulls in images:
        for pull in pulls:
            if pre_pull is None or not (error := await pre_pull(pull)):
                break
        else:
            return f"image {short_image(pulls[0].image)} could not be fetched ({error})"
    return ""


class StandbyImages:
    """Keeps the images of a mirrored slot on this node, so that a fail-over needs no registry."""

    def __init__(self, pre_pull: PrePull | None) -> None:
        self._pre_pull, self._bell = pre_pull, Bell()
        self._images: Sequence[Sequence[Pull]] = ()
        #: why the last attempt failed
        self.problem = ""

    def update(self, images: Sequence[Sequence[Pull]]) -> None:
        """Set the images to keep, and schedule a pull if they have changed."""
        if images != self._images:
            self._images = images
            self._bell.ring()

    async def run(self) -> None:
        """Pull missing images after each update and at intervals, until cancelled."""
        while True:
            await self._bell.wait(_CHECK_INTERVAL_S)
            images = [[_skip_if_present(pull) for pull in pulls] for pulls in self._images]
            try:
                async with asyncio.timeout(_PULL_TIMEOUT_S):
                    self.problem = await fetch_images(self._pre_pull, images)
            except TimeoutError:
                self.problem = f"its images did not arrive in {_PULL_TIMEOUT_S / 60:.0f} minutes"
            except SwarmError as error:
                self.problem = str(error)


def _skip_if_present(pull: Pull) -> Pull:
    return replace(pull, policy=PullPolicy.MISSING) if pull.policy is PullPolicy.ALWAYS else pull
