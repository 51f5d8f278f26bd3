"""The engine's containers, with tasks identified and cluster networks under their own names."""

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from urllib.parse import urlencode

import msgspec

from swarmd.api import respond
from swarmd.api.message import Handler, Request, Response
from swarmd.api.proxy.documents import answered, read
from swarmd.api.proxy.network_names import KnownNetworks
from swarmd.api.proxy.upstream import Upstream
from swarmd.api.read import filters_text, parse_filters
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.names import NAMESPACE_LABEL

_BOOLEANS = {"true": True, "1": True, "false": False, "0": False}


class _Labelled(msgspec.Struct, frozen=True):
    labels: dict[str, str] | None = msgspec.field(default=None, name="Labels")


class MergedContainers:
    """Handlers that list and inspect containers."""

    def __init__(self, upstream: Upstream, networks: KnownNetworks) -> None:
        self._upstream, self._networks = upstream, networks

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
        given = parse_filters(request.query.get("filters", ""))
        filters = dict(self._networks.asked(given))
        is_task = _only(given.get("is-task", ()))
        if is_task is not None:
            del filters["is-task"]
        if is_task:
            filters["label"] = (*filters.get("label", ()), TASK_ID_LABEL)
        query = {**request.query, "filters": filters_text(filters)}
        count = ""
        if is_task is False:
            # There is no filter for a label that is absent, so the limit is applied here, too.
            count = query.pop("limit", "")
        target = request.target if filters == given else f"{request.path}?{urlencode(query)}"
        answer = await self._upstream.forward(request, target=target)
        if answer.status != HTTPStatus.OK:
            return answer
        listed = self._networks.containers(answered(answer, list[msgspec.Raw]))
        if is_task is False:
            listed = [container for container in listed if TASK_ID_LABEL not in _labels(container)]
        if stacks := request.rights.stacks:
            listed = [one for one in listed if _labels(one).get(NAMESPACE_LABEL) in stacks]
        return respond.json(listed[: int(count)] if count.isdecimal() and int(count) else listed)


def _only(asked: Sequence[str]) -> bool | None:
    """Whether tasks alone are wanted, or others alone; None = both, or what only the engine judges."""
    wanted = {_BOOLEANS.get(value.lower()) for value in asked}
    return wanted.pop() if len(wanted) == 1 else None


def _labels(container: msgspec.Raw) -> Mapping[str, str]:
    labelled = read(container, _Labelled)
    return (labelled and labelled.labels) or {}
