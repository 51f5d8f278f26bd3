"""`GET /swarmd/usage` and `GET /swarmd/services/{id}/usage`: what nodes and services really use.

The manager that is asked collects the figures itself, so they are available without a leader.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import accumulate
from typing import Protocol

import msgspec

from swarmd.api import respond
from swarmd.api.access.ownership import scoped
from swarmd.api.message import Handler, Request, Response
from swarmd.model.ids import NodeID, ServiceID
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.spec import ServiceSpec
from swarmd.model.usage import STEP_S, Current, Series
from swarmd.ports.proxy import ANSWER_TIMES_MS
from swarmd.store.find import find_service
from swarmd.store.view import View

#: The upper bounds of the buckets in the histogram of response times. The last bucket has no bound,
#: so twice its lower bound is reported.
_CLASS_ENDS_MS = (*ANSWER_TIMES_MS, 2 * ANSWER_TIMES_MS[-1])


class Collecting(Protocol):
    """Asks the nodes for their usage."""

    async def current(self, view: View) -> Mapping[NodeID, Current]:
        """Return the latest sample of each node that answered."""
        ...

    async def series(self, view: View, service_id: ServiceID) -> tuple[Series, Collection[NodeID]]:
        """Return a service's load summed over nodes, and the nodes that answered."""
        ...


class UsageHandlers:
    """The handlers of usage.  Both callables raise NotManagerError on other nodes."""

    def __init__(self, view: Callable[[], View], collecting: Callable[[], Collecting]) -> None:
        self._view = view
        self._collecting = collecting

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers by route name."""
        return {"usage": self.of_nodes, "service_usage": self.of_service}

    async def of_nodes(self, request: Request) -> Response:
        """Respond with each node's latest sample; by service too if `services` is set."""
        view = self._view()
        nodes = await self._collecting().current(view)
        if not request.flag("services"):
            nodes = {
                node_id: msgspec.structs.replace(usage, services={})
                for node_id, usage in nodes.items()
            }
        return respond.json({"Nodes": nodes, "Missing": _list_missing_nodes(view, nodes)})

    async def of_service(self, request: Request) -> Response:
        """Respond with a service's load over the last day."""
        view = self._view()
        service = find_service(view, scoped(view, "service_usage", request).params["id"])
        series, answered = await self._collecting().series(view, service.id)
        is_counted = any(series.connections) or _counts_connections(view.spec(service))
        connections = series.connections if is_counted else ()
        return respond.json(
            {
                "StepSeconds": STEP_S,
                "Cores": [round(value, 4) for value in series.cores],
                "MemoryBytes": [round(value) for value in series.memory_bytes],
                "Connections": [round(value, 3) for value in connections],
                "Requests": [round(value, 3) for value in series.requests],
                **_describe_counts(series),
                "Missing": _list_missing_nodes(view, answered),
            }
        )


def _describe_counts(series: Series) -> dict[str, Sequence[int | None]]:
    """Return the counts, padded to the length of the other series.

    The series about answers stay empty if no node counts answers.
    """
    length = max(len(series.cores), len(series.answers))

    def pad(points: Sequence[float]) -> list[int]:
        """Return the newest `length` points, rounded, with zeros in front if there are fewer."""
        padded = [0] * length + [round(point) for point in points]
        return padded[len(points) :]

    classes = series.answer_times[: len(_CLASS_ENDS_MS)] or [()]
    steps = [list(accumulate(counts)) for counts in zip(*map(pad, classes), strict=True)]
    answers: dict[str, Sequence[int | None]] = {
        "Answers": pad(series.answers),
        "Errors": pad(series.errors),
        "LatencyP50Ms": [_find_percentile(step, 0.5) for step in steps],
        "LatencyP95Ms": [_find_percentile(step, 0.95) for step in steps],
    }
    shown = answers if series.answers else dict.fromkeys(answers, ())
    return {**shown, "OOMKills": pad(series.oom_kills)}


def _find_percentile(cumulative_counts: Sequence[int], share: float) -> int | None:
    total = cumulative_counts[-1]
    return _CLASS_ENDS_MS[bisect_left(cumulative_counts, share * total)] if total else None


def _counts_connections(spec: ServiceSpec) -> bool:
    """Return whether nodes count its connections, at the mesh's ports or for the autoscaler."""
    policy = policy_of(spec)
    is_published = any(port.is_ingress for port in spec.ports)
    return is_published or (policy is not None and policy.counts_connections)


def _list_missing_nodes(view: View, answered: Collection[NodeID]) -> list[NodeID]:
    return [
        node_id
        for node_id, node in view.nodes().items()
        if node_id not in answered and not node.status.has_left
    ]
