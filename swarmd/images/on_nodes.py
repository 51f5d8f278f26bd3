"""A client's request to pull an image on the nodes of a service, or to look for it there."""

import re

from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.dispatcher.swarm_logins import repository_of
from swarmd.model.base import Record
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.ports.engine import EngineImage
from swarmd.store.view import View

_MAX_NODES = 32
#: The most nodes that pull for a service without tasks, whose future nodes can only be guessed.
_MAX_GUESSED_PULLS = 3
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")


class PullRequest(Record, frozen=True, kw_only=True):
    """The body of the request."""

    image: str = ""
    #: The full name of the service, which need not exist yet.
    service: str = ""
    constraints: tuple[str, ...] = ()
    #: With NEVER, the nodes only report which image they have.
    policy: PullPolicy = PullPolicy.ALWAYS


class NodeImage(Record, frozen=True, kw_only=True):
    """What one node has under the image's name."""

    hostname: str = ""
    #: The id is empty if the node has no such image.
    image_id: str = ""
    digests: tuple[str, ...] = ()
    #: why its pull has failed, or why it gave no answer
    error: str = ""
    is_silent: bool = False
    #: the paths that the image declares with `VOLUME`
    volumes: tuple[str, ...] = ()


def select_nodes(view: View, service: Service | None, request: PullRequest) -> list[Node]:
    """Return the eligible nodes that run the service's tasks, or else some other eligible nodes."""
    eligible = [
        candidate
        for candidate in view.nodes().values()
        if candidate.is_ready and matches(request.constraints, candidate)
    ]
    eligible.sort(key=lambda node: (node.member is None, node.hostname))
    tasks = view.tasks_of(service.id).values() if service else ()
    used_node_ids = {task.node_id for task in tasks if task.is_active}
    if running := [node for node in eligible if node.id in used_node_ids]:
        return running[:_MAX_NODES]
    limit = _MAX_NODES if request.policy is PullPolicy.NEVER else _MAX_GUESSED_PULLS
    return eligible[:limit]


def list_digests(image: EngineImage, reference: str) -> tuple[str, ...]:
    """The digests that the image has in the repository of `reference`."""
    repository = repository_of(reference)
    names = (name for name in image.repo_digests if repository_of(name) == repository)
    digests = (name.partition("@")[2] for name in names)
    return tuple(filter(_DIGEST.fullmatch, digests))
