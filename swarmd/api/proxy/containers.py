"""Lists and inspects the engine's containers as Docker's Swarm would show them.

The engine knows neither tasks nor cluster networks. So this module applies the filter `is-task`,
and shows cluster networks in place of the local bridges that implement them.
"""

from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus
from urllib.parse import urlencode

import msgspec

from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response
from swarmd.api.proxy.documents import answered, read
from swarmd.api.proxy.network_names import KnownNetworks
from swarmd.api.proxy.upstream import Upstream
from swarmd.api.read import filters_text, parse_filters
from swarmd.errors import ConflictError, SwarmError
from swarmd.model.deployment.project import is_compose
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.writers import COMPOSE_PROJECT_LABEL
from swarmd.store.view import View

_BOOLEANS = {"true": True, "1": True, "false": False, "0": False}
#: Docker Compose filters by this label when it looks for the containers of a project.
_CONFIG_HASH_LABEL = "com.docker.compose.config-hash"


class _Labelled(msgspec.Struct, frozen=True):
    labels: dict[str, str] | None = msgspec.field(default=None, name="Labels")


class MergedContainers:
    """Handlers that list and inspect containers."""

    def __init__(
        self, upstream: Upstream, networks: KnownNetworks, get_view: Callable[[], View] = View
    ) -> None:
        self._upstream = upstream
        self._networks = networks
        self._get_view = get_view

    def handlers(self) -> Mapping[str, Handler]:
        """The handlers by route name."""
        return {"container_list": self.list, "container_inspect": self.inspect}

    async def inspect(self, request: Request) -> Response:
        """The engine's container document, with cluster networks in place of their bridges."""
        answer = await self._upstream.forward(request)
        if answer.status != HTTPStatus.OK:
            return answer
        (container,) = self._networks.containers([answered(answer, msgspec.Raw)])
        return respond.json(container)

    async def list(self, request: Request) -> Response:
        """List containers.  `is-task` uses swarmd's label, because the engine knows no tasks."""
        client_filters = parse_filters(request.query.get("filters", ""))
        filters = dict(self._networks.asked(client_filters))
        # True selects only tasks, False only other containers, and None both.
        is_task = _parse_task_filter(client_filters.get("is-task", ()))
        if is_task is not None:
            del filters["is-task"]
        if is_task:
            filters["label"] = (*filters.get("label", ()), TASK_ID_LABEL)
        query = {**request.query, "filters": filters_text(filters)}
        limit = ""
        if is_task is False:
            # The engine cannot filter by an absent label, so the limit is applied here too.
            limit = query.pop("limit", "")
        target = (
            request.target if filters == client_filters else f"{request.path}?{urlencode(query)}"
        )
        answer = await self._upstream.forward(request, target=target)
        if answer.status != HTTPStatus.OK:
            return answer
        containers = self._networks.containers(answered(answer, list[msgspec.Raw]))
        if not containers and request.rights.is_root:
            await self._refuse_compose(request, client_filters.get("label", ()))
        if is_task is False:
            containers = [
                container for container in containers if TASK_ID_LABEL not in _labels(container)
            ]
        if (rights := request.rights).stacks:
            containers = [
                container
                for container in containers
                if rights.sees(_labels(container).get(NAMESPACE_LABEL, ""))
            ]
        if limit.isdecimal() and int(limit):
            containers = containers[: int(limit)]
        return respond.json(containers)

    async def _refuse_compose(self, request: Request, labels: Sequence[str]) -> None:
        """Raises ConflictError if Compose looks for a project that only `swarmd up` has deployed.

        Compose would otherwise find nothing, and report success.  The request is not refused if
        Compose has containers of its own in that project.
        """
        label = next((text for text in labels if text.startswith(f"{COMPOSE_PROJECT_LABEL}=")), "")
        _, _, project = label.partition("=")
        if not (project and _CONFIG_HASH_LABEL in labels and self._is_deployed(project)):
            return
        query = urlencode({"all": "1", "filters": filters_text({"label": (label,)})})
        answer = await self._upstream.forward(request, target=f"{request.path}?{query}")
        if answer.status == HTTPStatus.OK and not answered(answer, list[msgspec.Raw]):
            raise ConflictError(
                f"the project {project} runs in the swarm, where Docker Compose cannot see it: "
                "write `swarmd` in place of `docker compose`, as in `swarmd ps`"
            )

    def _is_deployed(self, project: str) -> bool:
        try:
            view = self._get_view()
        except SwarmError:
            return False  # only a manager knows
        return any(is_compose(view.spec(service)) for service in view.services_in(project))


def _parse_task_filter(values: Sequence[str]) -> bool | None:
    """Return True if only tasks are wanted, and False if only other containers are.

    Return None if both are wanted, or if the value is invalid and left to the engine.
    """
    parsed_values = {_BOOLEANS.get(value.lower()) for value in values}
    return parsed_values.pop() if len(parsed_values) == 1 else None


def _labels(container: msgspec.Raw) -> Mapping[str, str]:
    labelled = read(container, _Labelled)
    return (labelled and labelled.labels) or {}
