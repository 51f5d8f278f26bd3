"""The loop that destroys the keys of secrets that are gone; runs on every manager.

Each secret is encrypted with a key of its own, which Raft keeps apart from its log (`raft.keys`).
When a secret is removed, its key is deleted from this manager's disk.  That makes its data
unreadable in the journal, the snapshots and any copies of them.  Saved plans, logins, receivers and
the certificates of routes are treated like secrets.
"""

import asyncio
import logging

from swarmd.errors import UnavailableError
from swarmd.lib.bell import Bell
from swarmd.ports import Seconds
from swarmd.raft.interface import Raft
from swarmd.store.entry import Kind
from swarmd.store.store import Store

log = logging.getLogger(__name__)

#: Removals within this time share one write.  It is also the pause after a disk error.
PAUSE_S: Seconds = 2.0
#: The interval of checks when nothing has changed.  A secret whose write was lost may have left its
#: key here.
LOOK_AGAIN_S: Seconds = 60.0


class SecretKeys:
    """Destroys one manager's keys for removed secrets."""

    def __init__(self, store: Store, raft: Raft) -> None:
        self._store = store
        self._raft = raft
        self._wakeup = Bell()
        self._wakeup.ring()  # an earlier process may have left keys behind

    async def run(self) -> None:
        """Destroy unused keys until cancelled."""
        with (
            self._store.ringing(Kind.SECRET, self._wakeup.ring),
            self._store.ringing(Kind.PLAN, self._wakeup.ring),
            self._store.ringing(Kind.CERTIFICATE, self._wakeup.ring),
            self._store.ringing(Kind.LOGIN, self._wakeup.ring),
            self._store.ringing(Kind.RECEIVER, self._wakeup.ring),
        ):
            while True:
                await self._wakeup.wait(LOOK_AGAIN_S)
                await asyncio.sleep(PAUSE_S)
                view = self._store.view()
                try:
                    await self._raft.retain_keys(
                        {
                            *view.secrets(),
                            *view.plans(),
                            *view.certificates(),
                            *view.logins(),
                            *view.receivers(),
                        }
                    )
                except UnavailableError:
                    self._wakeup.ring()  # Raft is still starting, so try again
                except OSError as error:
                    log.warning(
                        "keys of removed secrets could not be destroyed, trying again",
                        extra={"reason": str(error), "retry_s": PAUSE_S},
                    )
                    self._wakeup.ring()
