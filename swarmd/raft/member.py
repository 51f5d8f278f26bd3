"""One member: the loop that does what the core wants, and the calls of `interface.Raft`.

The turn is the whole contract between core and disk:

    1  hand the core what has arrived       (first, so that heartbeats that waited during a stall count)
    2  tick: elect, commit, apply, append what was proposed
    3  send appends                         (they may leave before our own sync)
    4  write the journal, one sync          (off the loop: the daemon goes on)
    5  send everything else                 (acknowledgements and votes: promises)

Our own entries are counted in the next turn's step 2, so after their sync.  Nothing but this loop
changes the core between 2 and 5: what arrives meanwhile waits.  What arrives during a sync is the
next batch, so commits are grouped without a timer.  Reads change nothing and need no disk: their
questions and answers wait for no turn.

A full disk pauses the turns: the member does not acknowledge, vote or lead, the others elect
another leader, and the same batch is retried each second.  A hung disk pauses them too, and the
member reports that it no longer leads: agents must not stay with a replaced leader.  Any other disk
failure stops the member.
"""

import asyncio
import logging
from collections.abc import Callable, Collection, Mapping
from typing import cast

import msgspec

from swarmd.errors import NoQuorumError, OutcomeUnknownError, SwarmError, UnavailableError
from swarmd.ports import Clock, Connection, Disk, Random, Seconds
from swarmd.raft import messages as m
from swarmd.raft.core import Core, CoreHooks
from swarmd.raft.interface import (
    DiskFullError,
    NotLeaderError,
    RaftConfig,
    RaftID,
    StateMachine,
    Status,
    TooLargeError,
    Witness,
)
from swarmd.raft.journalfile import NoSpaceError
from swarmd.raft.keys import names_in
from swarmd.raft.links import Believes, Dial, Dialler, RaftLinks, to_dial
from swarmd.raft.membership import Change, Configuration
from swarmd.raft.records import Batch
from swarmd.raft.seal import Sealer
from swarmd.raft.snapshotter import Snapshotter
from swarmd.raft.status import status_of
from swarmd.raft.storage import Storage
from swarmd.raft.waiting import Barriers, Proposals

log = logging.getLogger(__name__)

#: A full disk is tried again so often; an empty batch follows the last one after as long.
_DISK_S: Seconds = 1.0
#: Looks at the turn within the longest election.
_LOOKS = 4
#: Between two turns while a long log is applied: an answer to a peer takes several steps of the loop.
_BREATH_S: Seconds = 0.001
_NO_ROOM = (
    "the disk with the state directory of this manager is full: free some space there, and it "
    "resumes automatically"
)


class RaftPorts(msgspec.Struct, frozen=True, kw_only=True):
    """The I/O dependencies of one member."""

    clock: Clock
    random: Random
    #: its `raft/` belongs to the member
    disk: Disk
    sealer: Sealer
    dial: Dial
    believes: Believes


class RaftDriver:
    """A member on a disk that `identity.bootstrap` or `identity.join` prepared; see `interface.Raft`."""

    def __init__(
        self, me: RaftID, ports: RaftPorts, machine: StateMachine, config: RaftConfig
    ) -> None:
        self._me, self._ports, self._machine, self._config = me, ports, machine, config
        self._awake = asyncio.Event()
        self._links = RaftLinks(config, self._awake.set, ports.believes, self._hear)
        self._storage = Storage(ports.disk, ports.sealer, ports.random, config)
        self._proposals, self._barriers = Proposals(config), Barriers()
        #: None until `run` has read the disk, and again when it has ended
        self._core: Core | None = None
        self._snapshotter: Snapshotter | None = None
        #: who asked to be told of changes
        self._subscribers: dict[int, Callable[[], None]] = {}
        self._subscribed_count = 0
        #: a batch waits for room on the disk
        self._is_full = False
        #: a turn has lasted for so long that others may lead by now
        self._is_hung = False
        self._turn_count = 0
        #: whom leadership is handed to, and when it was last asked
        self._successor: RaftID | None = None
        self._asked_at: Seconds = 0.0
        #: of the entries up to an index, for the next turn: all others are to leave the memory
        self._needed_keys: tuple[Collection[str], int] | None = None
        self._written_at: Seconds = 0.0
        self._looked_at_disk: Seconds = 0.0

    # ---- the loop ---------------------------------------------------------------------------------

    async def run(self) -> None:
        """Run the member until cancelled.

        Raises CorruptError or ContradictionError, after which an operator must investigate before
        the member runs again, or JournalError, after which the process must restart.
        """
        failure: SwarmError | None = None
        try:
            core = await self._start()
            async with asyncio.TaskGroup() as group:
                dialler = Dialler(
                    self._links,
                    self._ports.dial,
                    self._to_dial,
                    self._config,
                    self._ports.random,
                )
                helpers = [group.create_task(dialler.run(group))]
                helpers.append(group.create_task(cast(Snapshotter, self._snapshotter).run()))
                helpers.append(group.create_task(self._watch(core)))
                try:
                    await self._turns(core)
                except SwarmError as error:
                    failure = error
                for helper in helpers:
                    helper.cancel()
        finally:
            self._core = None
            self._links.close()
            self._proposals.close()
            self._barriers.close()
            await self._storage.close()
        if failure is not None:
            raise failure

    async def _start(self) -> Core:
        log_, stored = await self._storage.open()
        head = stored.head if stored else None
        hooks = CoreHooks(self._ports.random.uniform, self._links.unsent_bytes)
        core = Core(self._me, log_, head, self._machine, self._config, hooks)
        core.start(self._ports.clock.monotonic(), stored.image if stored else None)
        self._snapshotter = Snapshotter(
            core, self._storage, self._ports.disk, self._config, self._awake.set
        )
        self._core = core
        log.info(
            "Raft started",
            extra={"raft_id": self._me, "term": core.syncobj.term, "last": core.log.last_index},
        )
        return core

    async def _turns(self, core: Core) -> None:
        told = self._told(core)
        while True:
            await self._turn(core)
            before, told = told, self._told(core)
            if told != before:
                self._tell()
            if core.syncobj.is_behind:
                await asyncio.sleep(_BREATH_S)
            elif not self._awake.is_set():
                # A turn is due without news too: heartbeats, elections.
                pause_s = self._config.commit_s if core.syncobj.owes_commit else self._config.turn_s
                timer = asyncio.get_running_loop().call_later(pause_s, self._awake.set)
                await self._awake.wait()
                timer.cancel()
            self._awake.clear()

    @staticmethod
    def _told(core: Core) -> tuple[RaftID | None, bool, int, int, Configuration]:
        """What subscribers are told of when it changes."""
        syncobj = core.syncobj
        return syncobj.leader, syncobj.leads, syncobj.term, syncobj.applied, core.configuration

    def _tell(self) -> None:
        for callback in list(self._subscribers.values()):
            callback()

    async def _watch(self, core: Core) -> None:
        """Notice a turn that hangs, by looks: a process that was stopped looked once only."""
        seen = looks = 0
        while True:
            await asyncio.sleep(self._config.election_max_s / _LOOKS)
            looks = looks + 1 if self._turn_count == seen else 0
            seen = self._turn_count
            is_hung = looks > _LOOKS and len(core.configuration.voters) > 1
            if is_hung is not self._is_hung:
                self._is_hung = is_hung
                log.warning(
                    "the disk does not answer: this manager steps down"
                    if is_hung
                    else "the disk answers again"
                )
                self._tell()

    @property
    def _is_stuck(self) -> bool:
        return self._is_full or self._is_hung

    async def _turn(self, core: Core) -> None:
        self._turn_count += 1
        now = self._ports.clock.monotonic()
        if self._needed_keys is not None:
            core.log.destroy_keys(*self._needed_keys)
            self._needed_keys = None
        cast(Snapshotter, self._snapshotter).turn(now)
        self._links.deliver(core, now)
        if self._storage.journal.is_short:
            self._make_way(core, now)
        self._proposals.hand_over(core)
        core.tick(now)
        self._hand_over(core, now)
        self._serve_reads(core)
        await self._save(core, now)
        self._links.send(core.take_late())
        self._serve_reads(core)

    def _serve_reads(self, core: Core) -> None:
        """Ask for those who wait to read, answer those for whom a majority has: it needs no turn."""
        self._barriers.turn(core)
        self._links.send(core.take_early())

    def _hear(self, peer: RaftID, message: m.Read | m.ReadOk) -> bool:
        core = self._core
        if core is None or not core.hear(peer, message):
            return False
        self._serve_reads(core)
        return True

    async def _save(self, core: Core, now: Seconds) -> None:
        image, journal = core.transfers.take_unsaved(), self._storage.journal
        is_due = not journal.is_confirmed and now - self._written_at >= _DISK_S
        if core.log.is_dirty or image is not None or is_due:
            await self._write(core.log.take(), image)
            self._written_at = now
            if core.syncobj.leads and len(core.configuration.voters) == 1:
                self._awake.set()  # no acknowledgement will start the turn that commits
        core.transfers.saved()
        if journal.is_short and now - self._looked_at_disk >= _DISK_S:
            self._looked_at_disk = now
            await self._storage.retry_reserve()

    async def _write(self, batch: Batch, image: bytes | None) -> None:
        while True:
            try:
                await self._storage.save(batch, image)
            except NoSpaceError:
                if not self._is_full:
                    log.error(  # noqa: TRY400  no trace needed
                        "the disk is full: this manager is inactive until space is freed",
                        extra={"retry_s": _DISK_S},
                    )
                    self._is_full = True
                    self._links.close()  # the others see that this member takes no part
                    self._tell()
                self._proposals.refuse_queued(DiskFullError(_NO_ROOM))
                await asyncio.sleep(_DISK_S)
            else:
                if self._is_full:
                    self._is_full = False
                    self._links.reopen()
                return

    # ---- leadership -------------------------------------------------------------------------------

    def _make_way(self, core: Core, now: Seconds) -> None:
        """The disk is nearly full: whoever has room should lead."""
        self._proposals.refuse_queued(DiskFullError(_NO_ROOM))
        if core.syncobj.leads and now - self._looked_at_disk >= _DISK_S:
            try:
                core.hand_over(core.successor(None))
            except SwarmError:
                log.debug("the disk is nearly full, but no other manager can lead")

    def _hand_over(self, core: Core, now: Seconds) -> None:
        if self._successor is None or not core.syncobj.leads:
            return
        if now - self._asked_at >= self._config.election_min_s and core.hand_over(self._successor):
            self._asked_at = now

    def _to_dial(self) -> Mapping[RaftID, Seconds]:
        core = self._core
        if core is None or self._is_full:
            return {}
        return to_dial(self._me, core.configuration, leads=core.syncobj.leads)

    def configure(self, *, snapshot_interval: int, keep_entries: int, old_snapshots: int) -> None:
        """Change the snapshot settings from the next turn on; they may differ between members."""
        self._config = msgspec.structs.replace(
            self._config,
            snapshot_interval=snapshot_interval,
            keep_entries=keep_entries,
            old_snapshots=old_snapshots,
        )
        if self._snapshotter is not None:
            self._snapshotter.config = self._config

    # ---- interface.Raft -----------------------------------------------------------------------------

    async def propose(self, command: bytes) -> bytes:
        """See `interface.Raft`.  All that is proposed in one turn is one append and one sync."""
        most = self._config.max_command_bytes
        if len(command) > most:
            raise TooLargeError(f"a command of {len(command)} bytes; the limit is {most}")
        return await self._submit(command)

    async def _submit(self, command: bytes | Change) -> bytes:
        core = self._leading()
        if self._is_full or self._storage.journal.is_short:
            raise DiskFullError(_NO_ROOM)
        if self._successor is not None:
            raise NotLeaderError(None)
        future = self._proposals.add(command)
        self._awake.set()
        try:
            async with asyncio.timeout(self._config.proposal_s):
                return await future
        except TimeoutError as error:
            self._proposals.forget(future)
            raise OutcomeUnknownError(
                f"no majority confirmed the command in time (term {core.syncobj.term})"
            ) from error

    def announce_commit(self) -> None:
        """Tell the followers of the last commit now, because one of them waits for it."""
        if self._core is not None and self._core.syncobj.owes_commit:
            self._core.syncobj.announce_commit()
            self._awake.set()

    def _leading(self) -> Core:
        core = self._core
        if core is None or self._is_hung or not core.syncobj.leads:
            raise NotLeaderError(self.leader)
        return core

    async def retain_keys(self, names: Collection[str]) -> None:
        """See `interface.Raft`."""
        core = self._core
        if core is None:
            raise UnavailableError("the raft member does not run")
        applied = core.syncobj.applied
        ahead = (entry[0] for entry in core.log.entries if entry[1] > applied)
        self._needed_keys = names, applied
        await self._storage.retain_keys({*names, *names_in(ahead, start=1)})

    async def reseal(self, sealer: Sealer) -> None:
        """See `Storage.reseal`.  Raises UnavailableError while the member does not run."""
        if self._core is None:
            raise UnavailableError("the raft member does not run")
        await self._storage.reseal(sealer)

    async def barrier(self) -> int:
        """See `interface.Raft`."""
        core = self._leading()
        if core.is_confirmed_by((self._me, core.syncobj.term)):  # the only voter
            return core.syncobj.applied
        future = self._barriers.add()
        self._serve_reads(core)
        try:
            async with asyncio.timeout(2 * self._config.election_max_s):
                return await future
        except TimeoutError as error:
            raise NoQuorumError("no majority of raft members answers") from error

    def witness(self) -> Witness | None:
        """What this member adds to a read that it forwards; None while it does not run."""
        return None if self._core is None else (self._me, self._core.syncobj.term)

    def is_confirmed_by(self, witness: Witness) -> bool:
        """See `Core.is_confirmed_by`; if so, the read needs no `barrier`."""
        return self._core is not None and self._core.is_confirmed_by(witness)

    async def add_learner(self, member: RaftID) -> None:
        """See `interface.Raft`.  Nothing is done if it is a member already."""
        configuration = self._leading().configuration
        if member not in configuration.voters + configuration.learners:
            await self._submit(Change("learn", member))

    async def promote(self, member: RaftID) -> None:
        """See `interface.Raft`.  Nothing is done if it is a voter already."""
        if member not in self._leading().configuration.voters:
            await self._submit(Change("add", member))

    async def remove(self, member: RaftID) -> None:
        """See `interface.Raft`.  Nothing is done if it is no member."""
        configuration = self._leading().configuration
        if member in configuration.learners:
            await self._submit(Change("forget", member))
        elif member in configuration.voters:
            await self._submit(Change("rem", member))

    async def transfer(self, to: RaftID | None = None) -> None:
        """See `interface.Raft`."""
        core = self._leading()
        self._successor, self._asked_at = core.successor(to), float("-inf")
        self._awake.set()
        lost = asyncio.Event()
        end = self.subscribe(lambda: None if core.syncobj.leads else lost.set())
        try:
            async with asyncio.timeout(3 * self._config.election_max_s):
                await lost.wait()
        except TimeoutError as error:
            raise UnavailableError(f"{self._successor} did not take over") from error
        finally:
            end()
            self._successor = None

    @property
    def leader(self) -> RaftID | None:
        """The leader as known to this member; cheaper than `status`."""
        core = self._core
        return None if core is None or self._is_stuck else core.syncobj.leader

    @property
    def hears_leader(self) -> bool:
        """Whether this member is the leader or heard from it within an election timeout.

        In contrast, `leader` may name one that is long gone.
        """
        core = self._core
        if core is None or self._is_stuck:
            return False
        silence = self._ports.clock.monotonic() - core.guard.leader_heard_at
        return core.syncobj.leads or silence < self._config.election_max_s

    @property
    def has_room(self) -> bool:
        """False while this member takes no part because its disk is full."""
        return not self._is_full

    def unapplied(self) -> Mapping[int, bytes]:
        """See `Core.unapplied`; they may not be committed.  Empty while the member does not run."""
        return {} if self._core is None else self._core.unapplied()

    def hang_up(self) -> None:
        """Close all current connections to other members; new ones are made afterwards."""
        self._links.hang_up()

    def check_room(self) -> None:
        """Raise DiskFullError if the disk is full."""
        if self._is_full:
            raise DiskFullError(_NO_ROOM)

    def leading_term(self) -> int | None:
        """The term in which this member leads, or None; as in `status`."""
        core = self._core
        if core is None or self._is_stuck or not core.syncobj.leads:
            return None
        return core.syncobj.term

    def status(self) -> Status:
        """See `interface.Raft`.  Zeros while the member does not run."""
        return status_of(self._me, self._core, self._links, is_stuck=self._is_stuck)

    def subscribe(self, callback: Callable[[], None]) -> Callable[[], None]:
        """See `interface.Raft`."""
        self._subscribed_count += 1
        number = self._subscribed_count
        self._subscribers[number] = callback

        def end() -> None:
            self._subscribers.pop(number, None)

        return end

    async def attach(self, member: RaftID, connection: Connection) -> None:
        """See `interface.Raft`.  The connection is closed when this returns."""
        await self._links.serve(member, connection)
