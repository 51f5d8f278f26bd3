"""Starts and stops the node's manager, following the role in the node's certificate.

The node's `Identity` holds its role, certificate and Raft id, and is saved on its disk.  After a
promotion, the watcher creates Raft files, starts a `Manager`, and asks the leader to add it to Raft
(to *enlist* it).  After a demotion, it stops the manager and deletes those files (it *retires*).
"""

import asyncio
import errno
import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import msgspec

from swarmd.errors import SwarmError, UnavailableError
from swarmd.manager.hooks import ManagerHooks, RoleWatcherHooks
from swarmd.manager.raft_join import EnlistCall
from swarmd.manager.recovery import first_term
from swarmd.model.assignment import ManagerAddress
from swarmd.model.node import Role
from swarmd.peers import methods
from swarmd.peers.identity import RAFT_KEY_BYTES, Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports.bundle import Ports
from swarmd.raft import identity as raft_identity
from swarmd.raft.interface import CorruptError, RaftConfig, RaftID
from swarmd.raft.journalfile import NoSpaceError
from swarmd.raft.seal import KeySealer
from swarmd.store.entry import FEATURE_LEVEL
from swarmd.wire.packed import pack
lazy from swarmd.manager.autolock import Autolock
lazy from swarmd.manager.manager import Manager
lazy from swarmd.raft.recovery import go_alone
lazy from swarmd.raft.storage import Storage

log = logging.getLogger(__name__)

#: The interval between checks that this manager is a Raft member.
ENLIST_AGAIN_S = 0.5
#: The timeout of a request to become a Raft member.
ENLIST_CALL_S = 10.0
#: The pause between attempts to save the identity or the Raft files while the disk is full.
KEEP_AGAIN_S = 1.0


class RoleWatcher:
    """Runs a `Manager` while the node has the manager role."""

    def __init__(
        self,
        identity: Callable[[], Identity],
        keep: Callable[[Identity], Awaitable[None]],
        ports: Ports,
        links: ConnectionPool,
        hooks: RoleWatcherHooks,
        config: RaftConfig,
    ) -> None:
        self._identity = identity
        self._save_identity = keep
        self._ports = ports
        self._links = links
        self._hooks = hooks
        self._config = config
        #: set when the identity changed
        self.changed = asyncio.Event()

    async def run(self, on_manager: Callable[[Manager | None], None]) -> None:
        """Follow the node's role until cancelled, and report each manager's start and end.

        Raises fatal Raft errors and disk OSErrors.
        """
        if self._identity().role is Role.WORKER:
            await self._retire()  # the last process may have ended right after a demotion
        while True:
            identity = await self._await_manager_role()
            manager = self._new_manager(identity)
            on_manager(manager)
            try:
                async with asyncio.TaskGroup() as group:
                    tasks = [
                        group.create_task(manager.run()),
                        group.create_task(self._enlist(manager, identity)),
                        group.create_task(self._new_autolock(manager).run()),
                    ]
                    await self._wait_until(partial(_has_membership_ended, identity.raft_id))
                    for task in tasks:
                        task.cancel()
            finally:
                on_manager(None)
            await self._retire()

    async def _await_manager_role(self) -> Identity:
        """Wait for the role, then load the manager's code and prepare its disk.

        A promoted worker continues as a worker for as long as its disk is full.
        """
        is_promotion = self._identity().role is Role.WORKER
        has_failed = False
        while True:
            await self._wait_until(lambda own: own.role is Role.MANAGER)
            try:
                await self._ports.load_manager_code()
                return await self._prepare(self._identity())
            except (UnavailableError, OSError) as error:
                if not (is_promotion and _is_temporary(error)):
                    raise
                if not has_failed:
                    log.warning("this node cannot be a manager yet", extra={"reason": str(error)})
                has_failed = True
            await asyncio.sleep(KEEP_AGAIN_S)
            await self._retire()  # remove what the attempt has left

    def _new_manager(self, identity: Identity) -> Manager:
        hooks = ManagerHooks(
            node=self._hooks,
            credentials=lambda: self._identity().credentials,
            known_managers=self._list_known_managers,
            on_begun=self._on_recovery_recorded,
        )
        return Manager(identity, self._ports, self._links, hooks, self._config)

    async def _retire(self) -> None:
        """Give up this node's Raft membership, and delete its Raft files.

        A later promotion begins a new membership.  The id is removed first, so that any files which
        remain belong to no member.  Their key is replaced at the same time, so that the node cannot
        open what the disk retains of deleted files, or a copy of them.
        """
        disk = self._ports.disk
        has_files = await disk.run(lambda: bool(disk.list(raft_identity.FOLDER)))
        own = self._identity()
        if not own.raft_id and not has_files:
            return
        if own.raft_id:
            key = self._ports.random.token(RAFT_KEY_BYTES)
            own = msgspec.structs.replace(own, raft_id="", raft_key=key, former_raft_key=b"")
        try:
            # Save even if the id is gone from memory, because the disk may still name it.
            await self._save_identity(own)
        except OSError as error:
            log.warning(
                "removing this node's manager files to free disk space for its identity",
                extra={"reason": str(error)},
            )
            await disk.run(lambda: raft_identity.retire(disk))
            await self._save_identity_when_possible()
        await disk.run(lambda: raft_identity.wipe(disk))

    async def _save_identity_when_possible(self) -> None:
        """Save the identity, retrying until the disk has room for it."""
        while True:
            try:
                await self._save_identity(self._identity())
            except OSError:
                await asyncio.sleep(KEEP_AGAIN_S)
            else:
                return

    def _new_autolock(self, manager: Manager) -> Autolock:
        return Autolock(
            manager, self._identity, self._save_identity, self._ports, self._hooks.renew_certificate
        )

    async def _wait_until(self, condition: Callable[[Identity], bool]) -> None:
        while not condition(self._identity()):
            self.changed.clear()
            await self.changed.wait()

    async def _prepare(self, identity: Identity) -> Identity:
        """Prepare the Raft files, and return the identity with its Raft id.

        A node that joins Raft gets an id that was never used before.  Raises CorruptError if the
        node has an id, but has lost the files that belong to it.
        """
        ports = self._ports
        retired_id = await ports.disk.run(lambda: raft_identity.retired_id(ports.disk))
        if identity.raft_id and identity.raft_id != retired_id:
            id_on_disk = await ports.disk.run(lambda: raft_identity.read_id(ports.disk))
            if id_on_disk != identity.raft_id:
                raise CorruptError(f"the files of raft member {identity.raft_id} are not here")
            if identity.is_beginning_anew:
                await go_on_alone(identity, ports, self._config)
            return identity
        # Remove the files of a membership that has ended, or that was about to begin.
        await self._retire()
        identity = self._identity()
        sealer = KeySealer(ports.crypto, identity.raft_key)
        raft_id = await ports.disk.run(
            lambda: raft_identity.join(ports.disk, sealer, ports.random, self._config)
        )
        # Read the identity again, because a new certificate may have arrived meanwhile.
        identity = msgspec.structs.replace(
            self._identity(), raft_id=raft_id, raft_key=identity.raft_key
        )
        await self._save_identity(identity)
        return identity

    async def _on_recovery_recorded(self) -> None:
        """Note in the identity that the recovery or restore is now in the records."""
        await self._save_identity(
            msgspec.structs.replace(self._identity(), is_beginning_anew=False)
        )

    def _list_known_managers(self) -> Sequence[ManagerAddress]:
        return self._identity().managers

    async def _enlist(self, manager: Manager, identity: Identity) -> None:
        """Ask the leader to make this node a Raft member, whenever its record is not current.

        The record can become outdated at any time.  The node may be demoted and promoted again
        before it hears of either, and so lose its membership without noticing.  It may also run
        another version of swarmd than before, or have another address.  A needless request changes
        nothing.
        """
        while True:
            call = EnlistCall(
                raft_id=identity.raft_id,
                address=self._identity().advertise_address,
                feature_level=FEATURE_LEVEL,
            )
            is_member = manager.raft.status().is_voter and self._is_listed(identity.raft_id)
            if not (is_member and manager.is_enlisted(call)):
                await self._ask_to_enlist(manager, call)
            await asyncio.sleep(ENLIST_AGAIN_S)

    async def _ask_to_enlist(self, manager: Manager, call: EnlistCall) -> None:
        if manager.is_leader():
            await self._try_to_enlist("", manager.enlist(self._identity().node_id, call))
            return
        for address in self._list_other_addresses():
            request = self._links.call(
                address, methods.ENLIST, pack(call), timeout_s=ENLIST_CALL_S, is_write=True
            )
            if await self._try_to_enlist(address, request):
                return

    @staticmethod
    async def _try_to_enlist(address: str, request: Awaitable[object]) -> bool:
        try:
            await request
        except SwarmError as error:
            log.debug(
                "could not join the managers through this address",
                extra={"at": address, "reason": str(error)},
            )
            return False
        return True

    def _is_listed(self, raft_id: str) -> bool:
        """Whether this member is in the last list of managers that a leader has sent."""
        return any(manager.raft_id == raft_id for manager in self._identity().managers)

    def _list_other_addresses(self) -> Sequence[str]:
        own = self._identity()
        return [manager.address for manager in own.managers if manager.node_id != own.node_id]


def _is_temporary(error: Exception) -> bool:
    return not isinstance(error, OSError) or error.errno in (errno.ENOSPC, errno.EDQUOT)


def _has_membership_ended(raft_id: str, own: Identity) -> bool:
    """Whether the node is no longer the Raft member with this id."""
    return own.role is Role.WORKER or own.raft_id != raft_id


async def go_on_alone(identity: Identity, ports: Ports, config: RaftConfig) -> None:
    """Rewrite a stopped manager's Raft state so that it is the only member.

    Raises StateError, OSError.
    """
    sealer = KeySealer(ports.crypto, identity.raft_key, identity.former_raft_key)
    storage = Storage(ports.disk, sealer, ports.random, config)
    try:
        await go_alone(RaftID(identity.raft_id), storage, first_term(identity))
    except NoSpaceError as error:
        raise OSError(errno.ENOSPC, "no space left for the raft journal") from error
