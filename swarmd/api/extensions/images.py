"""Receives and distributes the images that a client has built, and has nodes pull other images."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping

import msgspec

from swarmd.agent.actions import Pull
from swarmd.api import respond
from swarmd.api.access.grants import BUILD, MANAGERS, covers
from swarmd.api.access.images import image_grant, is_alias, may_be_id
from swarmd.api.access.ownership import scoped
from swarmd.api.access.placement import ON_WORKERS
from swarmd.api.access.writes import check_constraints, has_repository
from swarmd.api.message import Handler, Request, Response, Upload
from swarmd.api.read import read_json
from swarmd.dispatcher.control.logins import login_for
from swarmd.dispatcher.swarm_logins import login_of
from swarmd.errors import (
    BadRequestError,
    NotPermittedError,
    PreconditionError,
    SwarmError,
    WireError,
)
from swarmd.images.fetch import Images
from swarmd.images.on_nodes import PullRequest, select_nodes
from swarmd.lib.advice import NextStep
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.grant_advice import advise_granting
from swarmd.model.ids import ServiceID, Version
from swarmd.model.names import BUILT, built_parts, built_prefix, is_image, registry_of
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.store.view import View

log = logging.getLogger(__name__)


class ImageHandlers:
    """The handlers of images.  `view` raises NotManagerError on a node that is not a manager."""

    def __init__(self, view: Callable[[], View], images: Callable[[], Images]) -> None:
        self._view = view
        self._images = images

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers by route name."""
        return {
            "stack_layers": self.layers,
            "stack_image": self.upload,
            "stack_image_nodes": self.nodes,
            "stack_pull": self.pull,
        }

    def _read_prefix(self, route: str, request: Request) -> str:
        """Return the prefix of the stack's built images, or raise NotFoundError for a hidden stack."""
        view = self._view()
        stack = scoped(view, route, request).params["id"]
        return built_prefix(stack)

    def _read_image_name(self, route: str, request: Request) -> str:
        prefix = self._read_prefix(route, request)
        name = request.query.get("name", "")
        parts = built_parts(name)
        if parts is None or parts.prefix != prefix:
            raise BadRequestError(f"name the image {prefix}SERVICE:ARCHITECTURE-DIGEST")
        return name

    async def nodes(self, request: Request) -> Response:
        """Respond with nodes that have the image `name`, or else whether the backups have it."""
        name = self._read_image_name("stack_image_nodes", request)
        images = self._images()
        nodes = await images.keeping.holders(self._view(), name)
        if not nodes and images.is_backed_up and await _ask_backups(images.is_backed_up, name):
            return respond.json({"Nodes": nodes, "IsBackedUp": True})
        return respond.json({"Nodes": nodes})

    async def pull(self, request: Request) -> Response:
        """Pull an image on the nodes of a service, and respond with what each has then."""
        view = self._view()
        images = self._images()
        stack = scoped(view, "stack_pull", request).params["id"]
        pull_request = _read_pull(view, request)
        service = next(
            (
                service
                for service in view.services_in(stack)
                if service.name == pull_request.service
            ),
            None,
        )
        check_constraints(view, f"{stack}_", pull_request.constraints, request.caller)
        nodes = _select_permitted_nodes(view, request, service, pull_request)
        stored_auth = ""
        if service and (
            request.rights.is_root or has_repository(view, service, pull_request.image)
        ):
            stored_auth = login_for(view, service, registry_of(pull_request.image))
        auth = images.make_auth(
            login_of(view, pull_request.image), request.header("X-Registry-Auth") or stored_auth
        )
        pull = Pull(
            image=pull_request.image,
            version=(ServiceID(""), Version(0)),
            registry_auth="" if pull_request.policy is PullPolicy.NEVER else auth,
            policy=pull_request.policy,
        )
        async with asyncio.TaskGroup() as group:
            calls = [group.create_task(images.ensure_on(node, pull)) for node in nodes]
        return respond.json({"Nodes": [call.result() for call in calls]})

    async def layers(self, request: Request) -> Response:
        """Respond with the stack's layers on this manager, and the compressions that it accepts."""
        prefix = self._read_prefix("stack_layers", request)
        _check_grant(request)  # a client asks this before it builds
        chains = sorted(await self._images().built.known(prefix))
        return respond.json({"Chains": chains, "Compressions": ["gzip", "zstd"]})

    async def upload(self, request: Request) -> Response:
        """Load the image `name` from an archive, and respond with the nodes that keep it.

        The image is first loaded on this manager, and then copied to other nodes.  `only=load` or
        `only=copy` selects one step, so that a client can deploy while the copies are made.
        """
        name = self._read_image_name("stack_image", request)
        only = request.query.get("only", "")
        _check_grant(request)
        if only not in ("", "load", "copy"):
            raise BadRequestError('invalid only: write "load" or "copy", or leave it out')
        if only != "copy":
            await self._load(name, request)
        if only == "load":
            return respond.json({"Nodes": [], "Problems": [], "NeedsCopies": True})
        return respond.json((await self._images().keeping.spread(self._view(), [name]))[name])

    async def _load(self, name: str, request: Request) -> None:
        if not isinstance(request, Upload):
            raise BadRequestError("send the image to a manager's own API")
        images = self._images()
        try:
            await images.built.take(name, request.chunks)
        except WireError as error:
            raise BadRequestError(str(error)) from error
        log.info("a client shipped an image", extra={"image": name, "by": request.principal})


async def _ask_backups(is_backed_up: Callable[[str], Awaitable[bool]], image: str) -> bool:
    try:
        return await is_backed_up(image)
    except SwarmError as error:
        raise PreconditionError(
            f"no node that answers has the image {image}, and the backups cannot be read: {error}"
        ) from error


def _read_pull(view: View, request: Request) -> PullRequest:
    """Parse and check a request to pull.  A caller may pull the images that it may deploy."""
    pull_request = read_json(request, msgspec.json.Decoder(PullRequest).decode, PullRequest())
    image = pull_request.image
    rights = request.rights
    has_version = ":" in image.rpartition("/")[2]  # without a tag, an engine pulls all tags
    if not (is_image(image) and has_version) or image.startswith(BUILT) or may_be_id(image):
        raise BadRequestError("name an image of a registry, with its tag or digest")
    if rights.is_root:
        return pull_request
    if is_alias(image):
        raise NotPermittedError(f"{image} names two registries: name one")
    if (grant := image_grant(view, image)) and not covers(rights.grants, grant):
        error = NotPermittedError(f"you may not pull {image}: ask for the grant {grant}")
        error.missing_grants = grant
        raise error.with_steps(advise_granting(request.principal, [grant]))
    return pull_request


def _select_permitted_nodes(
    view: View, request: Request, service: Service | None, pull_request: PullRequest
) -> list[Node]:
    """Return the nodes to pull on.  Managers need a grant, because images could fill their disks.

    A request that only looks for the image is not refused, so that a plan can go on.
    """
    rights = request.rights
    nodes = select_nodes(view, service, pull_request)
    if rights.is_root or covers(rights.grants, MANAGERS):
        return nodes
    confined = msgspec.structs.replace(
        pull_request, constraints=(*pull_request.constraints, ON_WORKERS)
    )
    workers = select_nodes(view, service, confined)
    if nodes and not workers and pull_request.policy is not PullPolicy.NEVER:
        raise NotPermittedError(
            f"no worker can take {pull_request.image} now, and the managers need the grant "
            f"{MANAGERS}"
        ).with_steps(
            NextStep("see which workers are ready", ("swarmd", "node", "ls")),
            advise_granting(request.principal, [MANAGERS]),
        )
    return workers


def _check_grant(request: Request) -> None:
    """Raise NotPermittedError unless the caller may ship images.

    Shipping needs the grant `build`, because the managers' engines unpack each layer, and a small
    layer may unpack to any size.
    """
    caller = request.caller
    if caller and not (caller.rights.is_root or covers(caller.rights.grants, BUILD)):
        raise NotPermittedError(
            f"{caller.name} lacks rights to ship images to the managers: that needs the grant {BUILD}"
        ).with_steps(NextStep("use a registry"), advise_granting(caller.name, [BUILD]))
