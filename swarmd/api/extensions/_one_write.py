"""Combines the requests of a stack's plan into one write, so that all of them happen or none."""

import asyncio
from collections.abc import Container, Sequence

from msgspec.structs import replace

from swarmd.api import routes
from swarmd.api.cluster import Call, Decide
from swarmd.api.extensions.plan import Asked, Planning, planned_id
from swarmd.api.message import Request
from swarmd.api.writes.transaction import Transaction
from swarmd.errors import BadRequestError
from swarmd.model.ids import PROPOSED, RequestID
from swarmd.ports import Timestamp
from swarmd.stacks.content import forked
from swarmd.stacks.recording import touched_stacks
from swarmd.store.entry import Change, Delete, Kind, PutConfig, PutNetwork, PutSecret, PutService
from swarmd.store.rows import ROW_OF_PUT
from swarmd.store.tables import Tables
from swarmd.store.view import View


class _CollectedCall(Call):
    """A call whose writes are collected and not carried out.

    As in the dry run, it does not see the services that earlier requests remove.  What a new service
    inherits depends on that.
    """

    def __init__(
        self, outer_call: Call, request: Request, request_id: RequestID, after_removals: View | None
    ) -> None:
        super().__init__(outer_call.cluster, request, request_id)
        self.writes: list[Decide] = []
        self._after_removals = after_removals

    @property
    def view(self) -> View:
        """The state without the removed services."""
        return self._after_removals or super().view

    async def write(self, decide: Decide) -> None:
        """Add the write to the list."""
        self.writes.append(decide)


async def combine_requests(
    planning: Planning,
    call: Call,
    requests: Sequence[Asked],
    seed: str,
    exempt: Container[str] = (),
) -> Decide:
    """Run the requests' handlers, and combine their writes.  The caller's rights are not checked.

    Each write must concern the call's stack, unless the name of its route is `exempt`.
    """
    stack = call.request.params["id"]
    paths = set[str]()
    writes: list[Decide] = []
    after_removals: View | None = None
    for number, planned_request in enumerate(requests):
        # The first write to an object checks the client's version.  The client cannot know the
        # version after that write, so later writes get PROPOSED, the index of uncommitted changes.
        is_repeated = "version" in planned_request.query and planned_request.path in paths
        query = (
            {**planned_request.query, "version": str(PROPOSED)}
            if is_repeated
            else planned_request.query
        )
        paths.add(planned_request.path)
        handler, request = planning.route(call.request, replace(planned_request, query=query))
        collected = _CollectedCall(call, request, planned_id(seed, number), after_removals)
        await handler(collected)
        route = routes.find(planned_request.method, planned_request.path).name
        is_exempt = route in exempt
        for collected_write in collected.writes:
            if route == "service_remove":
                now = await call.time()
                after_removals = forked(collected.view, collected_write(collected.view, now), now)
            write = _at_proposed_index(collected_write) if is_repeated else collected_write
            writes.append(write if is_exempt else _confine(write, stack))
        await asyncio.sleep(0)  # let the leader do its other work

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        transaction = Transaction(view, now)
        for write in writes:
            transaction.add(write(transaction.view, now))
        _check_ids(transaction.changes)
        return transaction.changes

    return decide


def _check_ids(changes: Sequence[Change]) -> None:
    """Refuse a new object with the id of one that the write deletes.

    That can happen because ids derive from the client's seed.
    """
    deleted = set[tuple[Kind, str]]()
    for change in changes:
        if isinstance(change, Delete):
            deleted.add((change.kind, change.id))
        elif isinstance(change, PutService | PutSecret | PutConfig | PutNetwork):
            kind = ROW_OF_PUT[type(change)].kind
            if (kind, change.record.id) in deleted:
                raise BadRequestError(f"this Seed has made a {kind} before: send a random text")


def _at_proposed_index(write: Decide) -> Decide:
    """Wrap the write so that it sees PROPOSED as the state's index, and accepts that version."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        fork = Tables.of(view)
        fork.index = PROPOSED
        return write(fork, now)

    return decide


def _confine(write: Decide, stack: str) -> Decide:
    """Wrap the write so that it is refused if its changes do not touch the stack."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        changes = write(view, now)
        if changes and all(name != stack for name, _ in touched_stacks(view, changes)):
            raise BadRequestError(f"this plan can change only objects of stack {stack}")
        return changes

    return decide
