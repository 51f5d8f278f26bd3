"""The leader's loop that watches atomic deployments until they end.

An *atomic* deployment of a stack either succeeds as a whole or is rolled back.  While one is open,
this loop regularly asks `api.writes.atomic` for its outcome, and commits that.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from functools import partial

from swarmd.api.writes.atomic import conclude
from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.deployment.stack import stack_in
from swarmd.model.ids import NodeID, RequestID
from swarmd.ports import Seconds, Timestamp
from swarmd.stacks.content import open_deployment
from swarmd.store.apply import Touched
from swarmd.store.entry import Change, Kind
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.tables import Tables
from swarmd.store.view import Contact, View

log = logging.getLogger(__name__)

#: The interval between two checks of the open deployments.
PERIOD_S: Seconds = 0.25


class AtomicDeployments:
    """Watches deployments during one leadership term.  It has no timer while none is open."""

    def __init__(self, store: Store, is_silent: Callable[[NodeID], bool]) -> None:
        self._store = store
        self._contact = Contact(store.now(), is_silent)
        #: the stacks that may have an open deployment, as an ordered set
        self._stacks: dict[str, None] = {}
        self._wakeup = Bell()

    async def run(self) -> None:
        """Run until cancelled."""
        unwatch = self._store.watch(self._on_change)
        try:
            self._on_change(None)
            while True:
                while not self._stacks:
                    await self._wakeup.wait()
                await asyncio.sleep(PERIOD_S)
                for stack in list(self._stacks):
                    await self._check_deployment(stack)
        finally:
            unwatch()

    def _on_change(self, touched: Sequence[Touched] | None) -> None:
        view = self._store.glance()
        if touched is None:  # any record may have changed
            stacks = list(view.stacks())
        else:
            stacks = [stack_in(change.id) for change in touched if change.kind is Kind.STACK]
        for stack in stacks:
            if open_deployment(view, stack):
                self._stacks[stack] = None
                self._wakeup.ring()

    async def _check_deployment(self, stack: str) -> None:
        view = self._store.view()
        decide = partial(self._decide, stack)
        if open_deployment(view, stack) is None:
            del self._stacks[stack]
        elif decide(view, self._store.now()):
            try:
                await self._store.write(
                    Write(request_id=RequestID(""), principal="atomic deployment", decide=decide)
                )
            except SwarmError as error:
                extra = {"stack": stack, "reason": str(error)}
                log.warning("could not end an atomic deployment, trying again", extra=extra)

    def _decide(self, stack: str, view: View, now: Timestamp) -> Sequence[Change]:
        fork = Tables.of(view)
        fork.contact = self._contact
        return conclude(fork, stack, now)
