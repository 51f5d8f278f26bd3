"""`/swarmd/rebalance`: POST rebalances services once, and GET shows what that would do."""

import asyncio
from collections.abc import Mapping, Sequence

import msgspec

from swarmd.api import respond
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.message import Response
from swarmd.dispatcher.control.rebalance import followed_by, obstacle
from swarmd.explain.forecast import Forecast, compared
from swarmd.model.service import Service
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, PutService
from swarmd.store.find import find_service
from swarmd.store.view import View


async def rebalance(call: Call) -> Response:
    """Respond with the forecast, and with the services that cannot be moved."""
    now = await call.time()
    view = call.view
    names = filter(None, call.request.query.get("services", "").split(","))
    services = [find_service(view, name) for name in names] or [
        service for service in view.services().values() if view.spec(service).mode.replicated
    ]
    # This is the order in which waiting services get their turn.
    services.sort(key=lambda service: service.id)
    followed = followed_by(view)
    skipped: dict[str, str] = {}
    for service in services:
        if why := obstacle(view, service, now) or followed.get(service.name.lower()):
            skipped[service.name] = why
        await asyncio.sleep(0)

    def decide(newest: View, _now: Timestamp) -> Sequence[Change]:
        current_records = (
            newest.service(service.id) for service in services if service.name not in skipped
        )
        return [_request_rebalancing(service) for service in current_records if service]

    requested = {service.name for service in services} - skipped.keys()
    forecast = Forecast(view, now, work=call.cluster.fork_work(view))
    # The leader limits how much it moves at once, so services wait for their turn. They are
    # simulated one after the other, because simulating their waits would take quadratic time.
    for service in services:
        if service.name in requested:
            forecast.change(_request_rebalancing(service))
            for _ in forecast.run():
                await asyncio.sleep(0)
    if call.request.method == "POST":
        await call.write(decide)
    # A service that merely has pending tasks is no move.
    moves = [
        comparison
        for comparison in compared(view, forecast.view())
        if comparison.moves or comparison.before != comparison.after
    ]
    moves = [move for move in moves if move.service in requested]
    return respond.json({"Services": moves, "Skipped": skipped})


def _request_rebalancing(service: Service) -> Change:
    return PutService(record=msgspec.structs.replace(service, is_rebalancing=True))


HANDLERS: Mapping[str, CallHandler] = {"rebalance": rebalance}
