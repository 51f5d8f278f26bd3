"""Reports image tags that cannot be checked for updates, and new images that wait.  Pure.

A service *follows* a tag if the swarm checks the registry for new images under that tag.  A new
image waits if it is not deployed automatically, or if it runs as a canary until the user promotes
it.
"""

import zlib
from collections.abc import Iterator

from swarmd.health.problem import CERTAIN, PLANNED, Problem, Topic
from swarmd.lib.advice import NextStep
from swarmd.model.names import short_image
from swarmd.model.service import Awaited, Following, Service
from swarmd.model.settings import FOLLOW_IMAGE, updates_image
from swarmd.store.view import View


def find_image_problems(view: View, service: Service, state: Following) -> Iterator[Problem]:
    """Yield the problems of a followed tag.  `deployments` reports failed updates."""
    name = service.name
    status = service.update_status
    args = ("swarmd", "service", "update", "--label-rm", FOLLOW_IMAGE, name)
    stop = NextStep("stop looking for new images, if that is to stay so", args)
    if state.problem or not state.tag:
        yield Problem(
            key=f"registry/{service.id}",
            topic=Topic.IMAGE,
            title=f"{name} cannot check for a new image",
            cause=state.problem or "it names its image by id: deploy a tag from a registry",
            command=f"swarmd history {name}",
            grace=PLANNED,
            steps=() if state.problem else (stop,),
        )
    steps: tuple[NextStep, ...] = ()
    if state.is_watched and status and status.awaits is Awaited.PROMOTION:
        cause = "it runs as a canary, until you promote or abort it"
        command = "service ps"
    elif state.is_offered and state.obstacle:
        cause = f"it was not updated, because {state.obstacle}"
        command = "history"
        steps = (stop,)
    elif state.is_offered and (state.is_held or not updates_image(view.spec(service).labels)):
        cause = f"{state.tag} is now {short_image(state.latest)}"
        if state.is_held:
            cause += ", which may have been taken back before the swarm was restored or recovered"
        command = f"service update --image {state.tag}@{state.latest}"
    else:
        return
    image = "".join(state.manifests.get(state.latest, {}).values()) or state.latest
    yield Problem(
        key=f"image/{service.id}",
        topic=Topic.IMAGE,
        title=f"there is a new image for {name}",
        cause=cause,
        command=f"swarmd {command} {name}",
        grace=CERTAIN,
        steps=steps,
        occasion=zlib.crc32(image.encode()),
    )
