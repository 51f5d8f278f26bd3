"""`/swarmd/reset-time`: sets the cluster's time to the managers' clocks.

The cluster keeps its own time, which can be far off if the managers once had wrong clocks. `POST`
corrects it by one step, and `GET` only reports the size of that step.
"""

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.dispatcher.control.homes import leases_on
from swarmd.errors import ConflictError
from swarmd.lib.turns import in_turns
from swarmd.model.cluster import HOUR, Cluster
from swarmd.model.node import NodeState
from swarmd.model.time_reset import TimeReset
from swarmd.ports import Crypto, Timestamp
from swarmd.store.clock import FAR_OFF_NS
from swarmd.store.entry import Change, PutCluster
from swarmd.store.stored_times import list_event_times, merge_with_history
from swarmd.store.view import View
from swarmd.wire.times import rfc3339


class TimeResets:
    """Resets the cluster's time.  The handler runs on the leader."""

    def __init__(self, crypto: Crypto) -> None:
        self._crypto = crypto

    def handlers(self) -> Mapping[str, CallHandler]:
        """Return the handlers by route name."""
        return {"reset_time": self._reset}

    async def _reset(self, call: Call) -> Response:
        before = call.view.cluster
        assert before is not None
        offset = await call.cluster.measure_clock_offset()
        now = await call.time()
        step = offset if abs(offset) > FAR_OFF_NS else 0
        if step and call.request.method == "POST":
            await self._write(call, before, step, await _find_right_until(call.view, now, step))
        return respond.json(
            {
                "SwarmTime": rfc3339(now),
                "ClockTime": rfc3339(now + offset),
                "Step": step,
                "Warnings": list(self._list_warnings(before, now + step)) if step else [],
            }
        )

    async def _write(self, call: Call, before: Cluster, step: int, right_until: Timestamp) -> None:
        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            cluster = view.cluster
            if cluster is None or cluster.time_resets != before.time_resets:
                raise ConflictError("somebody else has just reset the time: see `swarmd status`")
            reset = TimeReset(at=now, step=step, right_until=right_until)
            if cluster.route_ca and self._is_not_yet_valid(
                cluster.route_ca.certificate, reset.new_time
            ):
                cluster = replace(cluster, route_ca=None)
            return [PutCluster(record=replace(cluster, time_resets=(*cluster.time_resets, reset)))]

        await call.write(decide)

    def _is_not_yet_valid(self, certificate: str, now: Timestamp) -> bool:
        return now < self._crypto.facts(certificate).not_before

    def _list_warnings(self, cluster: Cluster, now: Timestamp) -> Iterator[str]:
        if cluster.route_ca and self._is_not_yet_valid(cluster.route_ca.certificate, now):
            yield (
                "the CA of the routes is dated in the future, so the reset replaces it. Afterwards, "
                "give clients the new one from `swarmd route ca`"
            )
        if self._is_not_yet_valid(cluster.root_certificate, now):
            yield (
                "the swarm's root certificate is dated in the future, so clients of the remote API "
                "refuse it. After the reset, replace it with `swarmd swarm ca --rotate`"
            )


async def _find_right_until(view: View, now: Timestamp, step: int) -> Timestamp:
    """Return the last stored time that the reset leaves unchanged.

    A step back undoes an earlier jump ahead. That jump has left a gap between the times of stored
    events, so the newest gap that is as wide as the step is closed.

    A step forward also shifts the times of whatever may be under way, so that no lease ends early.
    A lease is how long a node may run a replica without hearing from the leader.
    """
    if step > 0:
        down = (node for node in view.nodes().values() if node.status.state is NodeState.DOWN)
        lease_starts = [node.status.since for node in down if leases_on(view, node)]
        return max(0, min([now - HOUR, *lease_starts]) - 1)
    times = {time async for time in in_turns(list_event_times(view))}
    gap_end = now
    async for time in in_turns(merge_with_history(view, times)):
        if time < gap_end + step:
            return time
        gap_end = min(gap_end, time)
    return 0
