"""The leader's loop that renews registry logins by running their credential programs.

It stores each token, so that the next leader has it at once, and so that pulls keep working while a
program fails for a time.
"""

import asyncio
import logging
from collections.abc import Sequence

from msgspec.structs import replace

from swarmd.dispatcher.swarm_logins import account_of, sealed, server_of
from swarmd.errors import ProgramError
from swarmd.lib.bell import Bell
from swarmd.lib.tasks import convert_bugs
from swarmd.model.ids import RequestID, id_of
from swarmd.model.login import Login
from swarmd.model.payload import KEY_BYTES
from swarmd.model.reason import Cause, Reason
from swarmd.ports import Seconds, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.store.entry import Change, Delete, Kind, PutLogin
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

#: How often the logins are renewed. The period is short, because a program does not say when its
#: token expires, and Google's program may return a token with only minutes left.
PERIOD_S: Seconds = 180.0
_PROGRAM_TIMEOUT_S: Seconds = 60.0


class Renewal:
    """Runs the programs during one leadership term."""

    def __init__(self, store: Store, ports: Ports) -> None:
        self._store = store
        self._ports = ports

    @property
    def is_needed(self) -> bool:
        """Whether a login has a program."""
        return any(login.program for login in self._store.glance().logins().values())

    async def run(self) -> None:
        """Run until cancelled.  Raises SwarmError if a result cannot be written."""
        bell = Bell()
        with self._store.ringing(Kind.LOGIN, bell.ring):
            while True:
                if not self.is_needed:
                    await bell.wait()
                    continue
                async with asyncio.TaskGroup() as group:
                    for login in self._store.view().logins().values():
                        if login.program:
                            group.create_task(self._renew(login))
                await asyncio.sleep(PERIOD_S)

    async def _renew(self, old: Login) -> None:
        new = await self._run_program(old)

        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            if view.logins().get(old.id) != old:  # somebody has logged out, or in again
                return ()
            status_text = f"is not renewed: {new.problem}" if new.problem else "is renewed again"
            has_changed = bool(new.problem) != bool(old.problem)
            reason = (
                Reason(Cause.LOGIN, f"the login for {old.scope} {status_text}")
                if has_changed
                else None
            )
            if new.id == old.id:
                return [PutLogin(record=new, reason=reason)]
            put = PutLogin(record=replace(new, updated_at=now), reason=reason)
            return [put, Delete(kind=Kind.LOGIN, id=old.id)]

        if new != old:
            await self._store.write(
                Write(request_id=RequestID(""), principal="logins", decide=decide)
            )

    async def _run_program(self, old: Login) -> Login:
        """Return the login with the program's new token, or with the reason why there is none."""
        ports = self._ports
        try:
            async with asyncio.timeout(_PROGRAM_TIMEOUT_S):
                asking = ports.registries.ask_program(old.program, server_of(old.scope))
                account = await convert_bugs(asking, ProgramError, ProgramError, TimeoutError)
        except (ProgramError, TimeoutError) as error:
            problem = str(error) or f"docker-credential-{old.program} did not answer in time"
            log.warning("could not renew a login", extra={"registry": old.scope, "reason": problem})
            return replace(old, problem=problem)
        if account == account_of(ports.crypto, old):
            return replace(old, problem="")
        login_id = id_of(ports.random.token(16))
        key = ports.random.token(KEY_BYTES)
        return sealed(ports.crypto, replace(old, id=login_id, key=key, problem=""), account)
