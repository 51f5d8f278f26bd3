"""Renews a node's certificate before it expires, and at once if its content must change."""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from typing import Protocol

import msgspec

from swarmd.ca.renew import has_expired, renew_at
from swarmd.errors import SwarmError, UnavailableError
from swarmd.manager.ca_server import Authority, Issued, RenewCall
from swarmd.manager.recovery import SETTLED, is_of_former_life
from swarmd.model.cluster import Lock
from swarmd.model.node import Role
from swarmd.peers import methods
from swarmd.peers.identity import RAFT_KEY_BYTES, Identity
from swarmd.peers.manager_picker import DIRECTORY_CALL_S, Directory
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import CertificateFacts, Peer, Seconds, Timestamp
from swarmd.ports.bundle import Ports
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

#: The timeout of a renewal request.
RENEW_CALL_S = 15.0
#: The pause after a failed renewal.
RENEW_AGAIN_S = 5.0
#: Interval of checks of the wall clock, which may jump: late at boot, or after a suspend.
LOOK_S = 60.0
#: The minimum pause between scheduled renewals.  If the clock is far ahead, every new certificate
#: is due at once.
LEAST_S = 600.0
#: Renewals that all nodes start for the same reason are spread over this time.
SPREAD_S = 1.0


class Leader(Protocol):
    """What renewal needs from the local manager.  `Manager` implements it."""

    authority: Authority

    def is_leader(self) -> bool:
        """Return whether this manager is the leader."""
        ...


class CertificateRenewal:
    """Renews one node's certificate."""

    def __init__(
        self,
        identity: Callable[[], Identity],
        keep: Callable[[Identity], None],
        ports: Ports,
        links: ConnectionPool,
        leader: Callable[[], str],
        manager: Callable[[], Leader | None],
    ) -> None:
        self._identity = identity
        self._keep = keep
        self._ports = ports
        self._links = links
        #: returns the leader's address as the agent knows it, or "" if it knows none
        self._leader = leader
        #: returns this node's manager, or None on a worker
        self._manager = manager
        #: whether the certificate expired before it was renewed, so that the node must be
        #: readmitted
        self.has_expired = False
        #: the swarm's epoch (`Identity.begun_at`) when this process last renewed the certificate
        self._renewed_in_epoch: Timestamp = 0
        #: the wall-clock time of the last renewal by this process
        self._renewed_at: Timestamp = 0
        #: no scheduled renewal starts before this time on the monotonic clock
        self._quiet_until: Seconds = 0.0
        self._is_due = asyncio.Event()
        #: the timer of `renew_soon`, which sets `_is_due`
        self._delayed_renewal: asyncio.TimerHandle | None = None

    def renew_now(self) -> None:
        """Renew at once, because the certificate's content or key must change."""
        self._is_due.set()

    def renew_soon(self) -> None:
        """Renew after a random delay, so that not all nodes call the leader at once."""
        if self._delayed_renewal is None:
            delay_s = self._ports.random.uniform(0, SPREAD_S)
            self._delayed_renewal = asyncio.get_running_loop().call_later(delay_s, self._is_due.set)

    async def run(self) -> None:
        """Renew the certificate whenever it is due, until cancelled."""
        while True:
            certificate = self._ports.crypto.facts(self._identity().certificate)
            due_at = self._choose_renewal_time(certificate)
            while not self._is_due.is_set() and (left_s := self._seconds_until(due_at)) > 0:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(min(left_s, LOOK_S)):
                        await self._is_due.wait()
            self._is_due.clear()
            if self._delayed_renewal is not None:
                self._delayed_renewal.cancel()
                self._delayed_renewal = None
            try:
                await self._renew()
                self.has_expired = False
            except SwarmError as error:
                self.has_expired = has_expired(certificate, self._ports.clock.wall())
                log.warning(
                    "could not renew this node's certificate, trying again",
                    extra={"reason": str(error), "has_ended": self.has_expired},
                )
                await asyncio.sleep(RENEW_AGAIN_S)
                self._is_due.set()

    def _choose_renewal_time(self, certificate: CertificateFacts) -> Timestamp:
        """Return the wall-clock time at which the certificate should be renewed."""
        if certificate.not_before < self._renewed_at < certificate.not_after:
            # Count the lifetime from when we received the certificate.  An early start date is no
            # reason to renew it, because the next certificate would be backdated too.
            certificate = msgspec.structs.replace(certificate, not_before=self._renewed_at)
        due_at = renew_at(certificate, self._ports.random.uniform)
        own = self._identity()
        if own.begun_at > self._renewed_in_epoch and is_of_former_life(own, certificate):
            # The certificate is from before the swarm was recovered or restored, which began a new
            # epoch.  Renew it at the latest when the epoch is `SETTLED` old.
            return min(due_at, own.begun_at + SETTLED)
        return due_at

    def _seconds_until(self, due_at: Timestamp) -> Seconds:
        """Return the seconds until a renewal that is due at `due_at` may start."""
        clock = self._ports.clock
        return max((due_at - clock.wall()) / 1e9, self._quiet_until - clock.monotonic())

    async def _renew(self) -> None:
        request, key = self._ports.crypto.new_request()
        issued = unpack(await self._ask(RenewCall(request=request)), Issued)
        log.info("certificate renewed", extra={"role": issued.role.value})
        self._renewed_in_epoch = self._identity().begun_at
        self._renewed_at = self._ports.clock.wall()
        self._quiet_until = self._ports.clock.monotonic() + LEAST_S
        raft_key = self._ports.random.token(RAFT_KEY_BYTES)
        self._keep(renewed(self._identity(), issued, key, raft_key))

    async def _ask(self, call: RenewCall) -> bytes:
        """Send the renewal request to the leader, and return its answer."""
        manager = self._manager()
        if manager is not None and manager.is_leader():
            # Call the authority directly.  A lone manager that slept until its certificate expired
            # would refuse its own connection.
            own_peer = Peer(node_id=self._identity().node_id, role=Role.MANAGER.value)
            return await manager.authority.renew(own_peer, pack(call))
        leader = await self._find_leader() if self.has_expired else self._leader()
        if not leader:
            raise UnavailableError("no leader is known")
        return await self._links.call(leader, methods.RENEW, pack(call), timeout_s=RENEW_CALL_S)

    async def _find_leader(self) -> str:
        """Ask the managers for the leader's address.

        The agent does not know that address, because the managers refuse sessions with an expired
        certificate.
        """
        for manager in self._identity().managers:
            with contextlib.suppress(SwarmError):
                answer = await self._links.call(
                    manager.address, methods.MANAGERS, b"", timeout_s=DIRECTORY_CALL_S
                )
                if leader := unpack(answer, Directory).leader:
                    return leader
        return self._leader()


def renewed(identity: Identity, issued: Issued, key: str, raft_key: bytes) -> Identity:
    """Return the identity with its new certificate.

    A change of role resets the Raft membership, with `raft_key` as the new key.  So a manager's
    keys are encrypted before they are first written, and a worker's plaintext keys cannot decrypt a
    manager's data.
    """
    renewed = msgspec.structs.replace(
        identity,
        role=issued.role,
        certificate=issued.certificate,
        key=key,
        is_key_to_change=False,
        trusted=issued.trusted,
        managers=issued.managers or identity.managers,
    )
    if issued.role is identity.role:
        return renewed
    return msgspec.structs.replace(
        renewed,
        raft_id="",
        raft_key=raft_key,
        former_raft_key=b"",
        lock=issued.lock if issued.role is Role.MANAGER else Lock(),
    )
