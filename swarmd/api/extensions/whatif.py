"""`/swarmd/whatif`: predicts where tasks would run after hypothetical changes.

The changes are applied to a private copy of the state, on which the leader's scheduling then runs.
"""

import asyncio
import itertools
import re
from collections.abc import Generator, Iterator, Mapping, Sequence

import msgspec

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.extensions.plan import Planning, start_forecast
from swarmd.api.message import Response
from swarmd.api.writes import service as decide_service
from swarmd.dispatcher.scheduler.lost_data import advise_restore
from swarmd.errors import BadRequestError
from swarmd.explain.fast_forward import fast_forwarded
from swarmd.explain.forecast import HORIZON, Forecast, Move, compared
from swarmd.health.host_failure import HostFailure, count_voters, mark_down, predict_failure
from swarmd.lib.golang import duration_text
from swarmd.model.ids import NodeID, id_from
from swarmd.model.node import Availability, Node, NodeState, NodeStatus
from swarmd.model.settings import autoscaled_hint, is_autoscaled, is_sticky
from swarmd.model.storage.data_labels import without_data_labels
from swarmd.model.storage.homes import volumes_of
from swarmd.model.storage.operation import Action, Operation
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutNode
from swarmd.store.find import find_node, find_service
from swarmd.store.losses import Slot, list_stranded_slots
from swarmd.store.view import View
from swarmd.volumes.failover import list_failover_slots
from swarmd.volumes.recovery import Method, forecast_recovery
from swarmd.volumes.status import shown

#: The replicas are limited, because the copy of the state has a record for each task.
_MAX_REPLICAS = 100_000
_MAX_ADDED_NODES = 1_000
#: A response to `any-down` covers at most this many hosts.
_PAGE_HOSTS = 100
#: A response to `any-down` also ends after this time, long before the request times out.
_PAGE_S = 2.0


class Forecasting:
    """The whatif handler.  `planning` carries out the requests of a POST on the copy."""

    def __init__(self, planning: Planning) -> None:
        self._planning = planning

    def handlers(self) -> Mapping[str, CallHandler]:
        """Return the handlers by route name."""
        return {"whatif": self.whatif}

    async def whatif(self, call: Call) -> Response:
        """Respond with where tasks would run if all the changes happened at once (docs/reference/api.md)."""
        now = await call.time()
        view = call.view
        forecast = start_forecast(call, view, now)
        if call.request.method == "POST":
            await self._planning.apply_requests(call, forecast)
        for changes in _read_changes(forecast, call.request.query, now):
            forecast.change(*changes)
            await asyncio.sleep(0)  # let the leader do its other work
        shortcuts, is_exact = fast_forwarded(forecast.view(), HORIZON)
        if shortcuts:
            forecast.change(*shortcuts)
        for _ in forecast.run():
            await asyncio.sleep(0)
        after = forecast.view()
        moves = compared(view, after)
        data_moves = _list_data_moves(view, after)
        warnings = [
            *_warn_of_unmoved_data(data_moves),
            *_warn_of_lost_data(view, after, now),
            *_warn_of_left_volumes(view, moves),
            *_warn_of_lost_quorum(after),
        ]
        answer = {"Services": moves, "IsExact": is_exact, "Warnings": warnings}
        if data_moves:
            answer["DataMoves"] = [shown(after, move) for move in data_moves]
        if call.request.flag("any-down"):
            answer |= await _fail_each(forecast, call.request.query.get("after", ""), now)
        return respond.json(answer)


async def _fail_each(settled: Forecast, after: str, now: Timestamp) -> dict[str, object]:
    """Return a page of the hosts' predicted failures, in the order of the nodes' ids."""
    loop = asyncio.get_running_loop()
    nodes = settled.view().nodes()
    end = loop.time() + _PAGE_S
    hosts: list[HostFailure] = []
    for node_id in sorted(node_id for node_id in nodes if node_id > after):
        if hosts and (len(hosts) == _PAGE_HOSTS or loop.time() >= end):
            return {"Hosts": hosts, "Next": hosts[-1].node_id}
        hosts.append(await _finish(predict_failure(settled, nodes[node_id], now)))
    return {"Hosts": hosts, "Next": ""}


async def _finish(steps: Generator[None, None, HostFailure]) -> HostFailure:
    """Run the generator to its result, and let the leader work between its steps."""
    while True:
        await asyncio.sleep(0)
        try:
            next(steps)
        except StopIteration as ended:
            result: HostFailure = ended.value
            return result


def _list_data_moves(view: View, after: View) -> list[Operation]:
    """Return the moves that the leader would make or attempt, in the order of their ends."""
    moves = (move for move in after.operations().values() if move.action is Action.MOVE)
    changed = (move for move in moves if move.is_retried or move != view.operations().get(move.id))
    return sorted(changed, key=lambda move: move.since)


def _warn_of_unmoved_data(moves: Sequence[Operation]) -> Iterator[str]:
    for move in moves:
        if move.is_retried:
            yield f"The data of {move.subject} could not move: {move.problem}."


def _warn_of_lost_data(view: View, after: View, now: Timestamp) -> Iterator[str]:
    failovers = {} if any(_warn_of_lost_quorum(after)) else dict(_describe_failovers(after, now))
    for node in view.nodes().values():
        later = after.node(node.id)
        goes_down = (
            later
            and later.status.state is NodeState.DOWN
            and node.status.state is not NodeState.DOWN
        )
        waiting = []
        if goes_down:
            for slot in list_stranded_slots(view, node):
                if slot in failovers:
                    yield failovers[slot]
                else:
                    waiting.append(slot)
        if waiting and (advice := advise_restore(view, waiting, now)):
            yield f"If {node.hostname or node.id} were lost for good: {advice}."


def _describe_failovers(view: View, now: Timestamp) -> Iterator[tuple[Slot, str]]:
    for service, slot, home in list_failover_slots(view):
        if home.status.state is not NodeState.DOWN:
            continue
        recovery = forecast_recovery(view, service, slot, home, now)
        if recovery.method is Method.FAILOVER and recovery.copy:
            text = (
                f"{service.name}.{slot} would be pending for {duration_text(recovery.delay)}, and "
                f"then fail over to its {recovery.copy.kind}."
            )
            if recovery.risk:
                text += f" It may not come back, because {recovery.risk}."
            yield (service.name, slot), text


def _warn_of_lost_quorum(view: View) -> Iterator[str]:
    up, voters = count_voters(view)
    if voters and 2 * up <= voters:
        yield (
            f"The swarm would lose its quorum, with {up} of {voters} managers up. "
            "No task would move or restart until more than half are up."
        )


def _warn_of_left_volumes(view: View, moves: Sequence[Move]) -> Iterator[str]:
    for name in (move.service for move in moves if move.moves):
        spec = view.bound_spec(find_service(view, name))
        local = [volume for volume in volumes_of(spec) if volume.is_local]
        is_bound = is_sticky(spec.labels)
        if paths := [volume.target for volume in local if not (is_bound and volume.name)]:
            yield f"{name} would move without its data in {', '.join(paths)}."


def _read_changes(
    forecast: Forecast, query: Mapping[str, str], now: Timestamp
) -> Iterator[Sequence[Change]]:
    """Yield the query's changes.  Apply each before reading the next, which builds on it."""
    for text in _read_list(query, "add"):
        yield _add_nodes(forecast.view(), text, now)
    for reference in _read_list(query, "down"):
        yield [mark_down(find_node(forecast.view(), reference), now)]
    for reference in _read_list(query, "drain"):
        node = find_node(forecast.view(), reference)
        spec = msgspec.structs.replace(node.spec, availability=Availability.DRAIN)
        yield [PutNode(record=msgspec.structs.replace(node, spec=spec))]
    for text in _read_list(query, "scale"):
        yield _scale_service(forecast.view(), text, now)


def _add_nodes(view: View, text: str, now: Timestamp) -> Sequence[Change]:
    """Add empty, active nodes with the resources, labels and role of another.  Raises SwarmError."""
    match = re.fullmatch(r"([^=]+)(?:=([0-9]{1,9}))?", text)
    if match is None or not 0 < (count := int(match[2] or 1)) <= _MAX_ADDED_NODES:
        raise BadRequestError(
            f"add {text}: write NODE or NODE=COUNT, with 1 to {_MAX_ADDED_NODES} nodes"
        )
    template = find_node(view, match[1])
    if template.description is None:
        raise BadRequestError(f"node {match[1]} has not reported its resources: name another one")
    # A new node has no data, so drop the labels that say which volumes the template has.
    labels = without_data_labels(template.spec.labels)
    used_names = {node.hostname for node in view.nodes().values()}
    names = (name for number in itertools.count(1) if (name := f"new-{number}") not in used_names)
    return [
        PutNode(
            record=Node(
                id=NodeID(id_from("added", name)),
                spec=msgspec.structs.replace(
                    template.spec, name="", labels=labels, availability=Availability.ACTIVE
                ),
                description=msgspec.structs.replace(template.description, hostname=name, homes={}),
                status=NodeStatus(state=NodeState.READY, addr=template.status.addr, since=now),
                role=template.role,
            )
        )
        for name in itertools.islice(names, count)
    ]


def _scale_service(view: View, text: str, now: Timestamp) -> Sequence[Change]:
    """Return the changes of `service scale`.  Raises SwarmError."""
    name, _, number = text.rpartition("=")
    if not (name and re.fullmatch(r"\d{1,20}", number) and int(number) <= _MAX_REPLICAS):
        raise BadRequestError(
            f"scale {text}: write SERVICE=REPLICAS, with {_MAX_REPLICAS} replicas at most"
        )
    service = find_service(view, name)
    spec = view.spec(service)
    if spec.mode.replicated is None:
        raise BadRequestError(f"service {service.name} cannot be scaled: it is not replicated")
    if is_autoscaled(spec.labels):
        raise BadRequestError(autoscaled_hint(service.name))
    replicated = msgspec.structs.replace(spec.mode.replicated, replicas=int(number))
    mode = msgspec.structs.replace(spec.mode, replicated=replicated)
    scaled = msgspec.structs.replace(spec, mode=mode)
    return decide_service.update(service.id, view.index, scaled, "", auth_from="spec")(view, now)


def _read_list(query: Mapping[str, str], key: str) -> list[str]:
    return list(filter(None, query.get(key, "").split(",")))
