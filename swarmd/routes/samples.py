"""Lets the leader read what the nodes' proxies have counted for each task.

One poll of the counters is a *reading*, and a `Sample` holds the counters of one task in one proxy.
A proxy's counters only grow, and the nodes keep no other counts.  So the leader uses the growth
between two readings, and neither a new leader nor a restart of swarmd counts a request twice.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence

from swarmd.model.ids import NodeID
from swarmd.model.node import Node
from swarmd.model.service import Figures
from swarmd.peers import methods
from swarmd.peers.fan_out import for_ready_nodes
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Seconds
from swarmd.ports.proxy import ANSWER_TIMES_MS, Sample
from swarmd.routes.messages import proxy_nodes
from swarmd.routes.verdict import plus
from swarmd.routes.windows import MAX_REPORT_BYTES
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack

Readings = Mapping[NodeID, Sequence[Sample]]
#: Reads the samples of the services with these ids.
ReadSamples = Callable[[View, Collection[str]], Awaitable[Readings]]

_NODE_TIMEOUT_S: Seconds = 2.0
_TOTAL_TIMEOUT_S: Seconds = 10.0
#: A counter that grows by this much between two readings is wrong, and is ignored.
_IMPLAUSIBLE_COUNT = 1 << 31
#: A larger answer is not decoded.  A list of failures has under 4 KiB for each failure.
_MAX_ANSWER_BYTES = {
    methods.TRAFFIC: MAX_REPORT_BYTES,
    methods.FAILED_REQUESTS: 4 << 20,
    methods.CHECK_FLOATING: 4 << 10,
}


async def read_samples(
    own: Callable[[], Identity],
    peers: ConnectionPool,
    here: Callable[[Collection[str]], Awaitable[Sequence[Sample]]],
    view: View,
    services: Collection[str],
) -> Readings:
    """Return the samples of the nodes that answer routes, leaving out those that do not reply."""
    samples = {}
    proxy_ids = proxy_nodes(view)

    async def ask(node: Node) -> None:
        if node.id == own().node_id and node.id in proxy_ids:
            samples[node.id] = await here(services)
        elif node.id in proxy_ids:
            link = await peers.to_node(node, own().advertise_address)
            answer = await link.call(methods.SAMPLES, pack(tuple(services)), timeout_s=None)
            samples[node.id] = unpack(answer, tuple[Sample, ...])

    await for_ready_nodes(view, ask, each_s=_NODE_TIMEOUT_S, all_s=_TOTAL_TIMEOUT_S)
    return samples


class ProxyCalls:
    """A manager's calls to the nodes that answer routes.

    `here` maps each method to the handler that answers it on the manager's own node.
    """

    def __init__(
        self,
        own: Callable[[], Identity],
        peers: ConnectionPool,
        here: Mapping[str, Callable[[None, bytes], Awaitable[bytes]]],
    ) -> None:
        self._own = own
        self._peers = peers
        self._here = here

    async def ask[Answer](
        self,
        view: View,
        node_ids: Collection[NodeID],
        method: str,
        payload: bytes,
        type_: type[Answer],
    ) -> dict[NodeID, Answer]:
        """Return the answers of those nodes that are ready, know the call, and reply in time."""
        answers = {}

        async def ask_node(node: Node) -> None:
            if node.id == self._own().node_id:
                answers[node.id] = unpack(await self._here[method](None, payload), type_)
            else:
                link = await self._peers.to_node(node, self._own().advertise_address)
                answer = await link.call(method, payload, timeout_s=None)
                if len(answer) <= _MAX_ANSWER_BYTES[method]:
                    answers[node.id] = unpack(answer, type_)

        await for_ready_nodes(
            view, ask_node, each_s=_NODE_TIMEOUT_S, all_s=_TOTAL_TIMEOUT_S, among=node_ids
        )
        return answers


class Growth:
    """Turns the readings of one service into what each task has done since the one before."""

    def __init__(self, service_id: str) -> None:
        self._service_id = service_id
        #: The last figures by node, then by the proxy's server entry (its slot) and the task's
        #: address.  If a node misses a reading, its last figures stay.
        self._last: dict[NodeID, dict[tuple[str, str], Figures]] = {}

    def since_last(self, readings: Readings) -> dict[str, Figures]:
        """Return each task's growth, by address.

        A counter's first reading only sets its baseline.
        """
        growths: dict[str, Figures] = {}
        for node_id, samples in readings.items():
            service_samples = (
                sample for sample in samples if sample.service_id == self._service_id
            )
            last = self._last.get(node_id, {})
            self._last[node_id] = {
                (sample.slot, sample.address): _to_figures(sample) for sample in service_samples
            }
            for (slot, address), current in self._last[node_id].items():
                baseline = last.get((slot, address), current)
                step = plus(current, baseline, factor=-1)
                counts = (step.requests, step.errors, step.client_errors, *step.times)
                if all(0 <= count < _IMPLAUSIBLE_COUNT for count in counts):
                    growths[address] = plus(growths.get(address, Figures()), step)
        return growths


def _to_figures(sample: Sample) -> Figures:
    times = sample.times[: len(ANSWER_TIMES_MS) + 1]
    return Figures(
        requests=sample.requests,
        errors=sample.errors,
        times=times,
        client_errors=sample.client_errors,
    )
