"""A Raft member: the I/O loop around the core, and the implementation of `interface.Raft`.

The *core* (`core.Core`) holds the Raft state and does no I/O.  Each iteration of the loop is called
a *turn*.  The order of a turn's steps is what keeps the core and the disk consistent:

    1  deliver the received messages        (first, so that heartbeats queued during a stall count)
    2  tick the core                        (it elects, commits, applies, and appends the proposals)
    3  send appends                         (they may leave before our own sync)
    4  write the journal and sync it once   (off the event loop, so that the daemon keeps running)
    5  send everything else                 (acknowledgements and votes, which rely on that sync)

The leader's own entries count towards a majority in step 2 of the next turn, which is after their
sync.  Only this loop changes the core between steps 2 and 5.  Messages and proposals that arrive
meanwhile wait and form the next batch, so commits are grouped without a timer.  Reads change
nothing and need no disk, so their messages are handled without waiting for a turn.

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
from swarmd.lib.bell import TimedEvent
from swarmd.lib.timeouts import Timeouts
from swarmd.ports import Clock, Connection, Disk, Random, Seconds
from swarmd.raft import messages as m
from swarmd.raft.core import Core, CoreHooks
from swarmd.raft.interface import (
    Believes,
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
from swarmd.raft.links import Dial, Dialler, RaftLinks, to_dial
from swarmd.raft.membership import Change, Configuration
from swarmd.raft.records import Batch
from swarmd.raft.seal import Sealer
from swarmd.raft.snapshotter import Snapshotter
from swarmd.raft.status import status_of
from swarmd.raft.storage import Storage
from swarmd.raft.waiting import Barriers, Proposals

log = logging.getLogger(__name__)

#: How often a full disk is retried; also the delay before an empty batch confirms the last one.
_DISK_INTERVAL_S: Seconds = 1.0
#: How many times the watchdog checks for progress per maximum election timeout.
_WATCHDOG_CHECKS = 4
#: The pause between turns while a long log is applied.  `sleep(0)` would not do, because answering
#: a peer takes several iterations of the event loop.
_REPLAY_PAUSE_S: Seconds = 0.001
_DISK_FULL_MESSAGE = (
    "the disk with the state directory of this manager is full: free some space there, and it "
    "resumes automatically"
)


class RaftPorts(msgspec.Struct, frozen=True, kw_only=True):
    """The I/O dependencies of one member."""

    clock: Clock
    random: Random
    #: the member owns the folder `raft/` on this disk
    disk: Disk
    sealer: Sealer
    dial: Dial
    believes: Believes


class RaftDriver:
    """Implements `interface.Raft` on a disk that `identity.bootstrap` or `join` prepared."""

    def __init__(
        self, me: RaftID, ports: RaftPorts, machine: StateMachine, config: RaftConfig
    ) -> None:
        self._me = me
        self._ports = ports
        self._machine = machine
        self._config = config
        self._wakeup = TimedEvent()
        self._links = RaftLinks(config, self._wakeup.set, ports.believes, self._handle_read)
        self._storage = Storage(ports.disk, ports.sealer, ports.random, config)
        self._proposals = Proposals(config)
        self._barriers = Barriers()
        self._proposal_timeouts = Timeouts(config.proposal_s)
        #: None until `run` has read the disk, and again when it has ended
        self._core: Core | None = None
        self._snapshotter: Snapshotter | None = None
        #: the callbacks of `subscribe`, by subscription number
        self._subscribers: dict[int, Callable[[], None]] = {}
        self._subscribed_count = 0
        #: whether a batch waits for space on the disk
        self._is_disk_full = False
        #: whether the current turn has lasted so long that another member may lead by now
        self._is_hung = False
        self._turn_count = 0
        #: the target of the leadership transfer in progress
        self._successor: RaftID | None = None
        #: when the successor was last asked to campaign
        self._transfer_sent_at: Seconds = 0.0
        #: (names of the needed keys, log index) from `retain_keys`; the next turn erases all other
        #: keys from the entries up to that index
        self._needed_keys: tuple[Collection[str], int] | None = None
        self._written_at: Seconds = 0.0
        self._disk_checked_at: Seconds = 0.0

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
                    self._peers_to_dial,
                    self._config,
                    self._ports.random,
                )
                helpers = [
                    group.create_task(dialler.run(group)),
                    group.create_task(cast(Snapshotter, self._snapshotter).run()),
                    group.create_task(self._run_watchdog(core)),
                ]
                try:
                    await self._run_turns(core)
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
        """Load the log and the snapshot from disk, and start a core on them."""
        raft_log, stored = await self._storage.open()
        head = stored.head if stored else None
        hooks = CoreHooks(self._ports.random.uniform, self._links.unsent_bytes)
        core = Core(self._me, raft_log, head, self._machine, self._config, hooks)
        core.start(self._ports.clock.monotonic(), stored.image if stored else None)
        self._snapshotter = Snapshotter(
            core, self._storage, self._ports.disk, self._config, self._wakeup.set
        )
        self._core = core
        log.info(
            "Raft started",
            extra={"raft_id": self._me, "term": core.syncobj.term, "last": core.log.last_index},
        )
        return core

    async def _run_turns(self, core: Core) -> None:
        """Run a turn at every wake-up or timer, and notify the subscribers of changes."""
        state = self._observed_state(core)
        while True:
            await self._run_turn(core)
            previous = state
            state = self._observed_state(core)
            if state != previous:
                self._notify_subscribers()
            if core.syncobj.is_behind:
                await asyncio.sleep(_REPLAY_PAUSE_S)
            elif not self._wakeup.is_set():
                # Heartbeats and elections need a turn even if nothing arrives.
                self._wakeup.start_timer(self._choose_pause(core))
                await self._wakeup.wait()
                # A lone member leaves the timer running: an extra turn costs less than setting
                # a new timer for every write.
                if self._links.has_peers:
                    self._wakeup.cancel_timer()
            self._wakeup.clear()

    def _choose_pause(self, core: Core) -> Seconds:
        """Return how long the next turn may wait, unless a message or a proposal comes."""
        config = self._config
        if core.syncobj.owes_commit:
            return config.commit_s
        if core.syncobj.leads:
            members = core.configuration
            is_idle = len(members.voters) == 1 and not members.learners  # it owes no heartbeat
        else:  # no election is due before the pause ends
            is_idle = self._ports.clock.monotonic() - core.guard.leader_heard_at < config.turn_s
        return max(config.turn_s, config.election_min_s / 2) if is_idle else config.turn_s

    @staticmethod
    def _observed_state(core: Core) -> tuple[RaftID | None, bool, int, int, Configuration]:
        """Return the values whose changes are reported to subscribers."""
        syncobj = core.syncobj
        return syncobj.leader, syncobj.leads, syncobj.term, syncobj.applied, core.configuration

    def _notify_subscribers(self) -> None:
        for callback in list(self._subscribers.values()):
            callback()

    async def _run_watchdog(self, core: Core) -> None:
        """Detect a turn that hangs.

        The watchdog counts its checks instead of measuring time, so that a paused process is not
        mistaken for a hung disk.
        """
        last_turn = 0
        stalled_checks = 0
        while True:
            await asyncio.sleep(core.syncobj.election_max_s / _WATCHDOG_CHECKS)
            stalled_checks = stalled_checks + 1 if self._turn_count == last_turn else 0
            last_turn = self._turn_count
            is_hung = stalled_checks > _WATCHDOG_CHECKS and len(core.configuration.voters) > 1
            if is_hung is not self._is_hung:
                self._is_hung = is_hung
                log.warning(
                    "the disk does not answer: this manager steps down"
                    if is_hung
                    else "the disk answers again"
                )
                self._notify_subscribers()

    @property
    def _is_stuck(self) -> bool:
        return self._is_disk_full or self._is_hung

    async def _run_turn(self, core: Core) -> None:
        """Deliver messages and proposals, tick the core, sync the journal, and send replies."""
        self._turn_count += 1
        now = self._ports.clock.monotonic()
        if self._needed_keys is not None:
            names, last_index = self._needed_keys
            core.log.destroy_keys(names, last_index)
            self._needed_keys = None
        cast(Snapshotter, self._snapshotter).turn(now)
        self._links.deliver(core, now)
        if self._storage.journal.is_short:  # The disk is nearly full.
            self._handle_low_disk(core, now)
        self._proposals.hand_over(core)  # Pass the queued proposals to the core.
        core.tick(now)
        self._advance_transfer(core, now)
        self._serve_reads(core)
        await self._save(core, now)
        self._links.send(core.take_late())
        self._serve_reads(core)

    def _serve_reads(self, core: Core) -> None:
        """Advance the pending reads, and send the messages that need no sync; needs no turn."""
        self._barriers.turn(core)
        self._links.send(core.take_early())

    def _handle_read(self, peer: RaftID, message: m.Read | m.ReadOk) -> bool:
        """Handle a Read or ReadOk at once; return False if it must wait for a turn."""
        core = self._core
        if core is None or not core.hear(peer, message):
            return False
        self._serve_reads(core)
        return True

    async def _save(self, core: Core, now: Seconds) -> None:
        """Persist this turn's log changes and any received snapshot."""
        image = core.transfers.take_unsaved()
        journal = self._storage.journal
        # An empty batch after the last real one lets a restart tell corruption of that batch from a
        # torn write (see `journal`).
        needs_confirmation = not journal.is_confirmed and now - self._written_at >= _DISK_INTERVAL_S
        if core.log.is_dirty or image is not None or needs_confirmation:
            await self._write_with_retry(core.log.take(), image)
            self._written_at = now
            if core.syncobj.leads and self.has_one_voter:
                self._wakeup.set()  # no acknowledgement will start the turn that commits
        core.transfers.saved()
        if journal.is_short and now - self._disk_checked_at >= _DISK_INTERVAL_S:
            self._disk_checked_at = now
            await self._storage.retry_reserve()

    async def _write_with_retry(self, batch: Batch, image: bytes | None) -> None:
        """Write a batch; while the disk is full, disconnect from all peers and retry."""
        while True:
            try:
                await self._storage.save(batch, image)
            except NoSpaceError:
                if not self._is_disk_full:
                    log.error(  # noqa: TRY400  no trace needed
                        "the disk is full: this manager is inactive until space is freed",
                        extra={"retry_s": _DISK_INTERVAL_S},
                    )
                    self._is_disk_full = True
                    self._links.close()  # the others see that this member takes no part
                    self._notify_subscribers()
                self._proposals.refuse_queued(DiskFullError(_DISK_FULL_MESSAGE))
                await asyncio.sleep(_DISK_INTERVAL_S)
            else:
                if self._is_disk_full:
                    self._is_disk_full = False
                    self._links.reopen()
                return

    # ---- leadership -------------------------------------------------------------------------------

    def _handle_low_disk(self, core: Core, now: Seconds) -> None:
        """Refuse queued proposals and try to hand over leadership: the disk is nearly full."""
        self._proposals.refuse_queued(DiskFullError(_DISK_FULL_MESSAGE))
        if core.syncobj.leads and now - self._disk_checked_at >= _DISK_INTERVAL_S:
            try:
                core.hand_over(core.successor(None))
            except SwarmError:
                log.debug("the disk is nearly full, but no other manager can lead")

    def _advance_transfer(self, core: Core, now: Seconds) -> None:
        """Ask the successor, if there is one, to campaign; at most once per election timeout."""
        if self._successor is None or not core.syncobj.leads:
            return
        is_due = now - self._transfer_sent_at >= self._config.election_min_s
        if is_due and core.hand_over(self._successor):
            self._transfer_sent_at = now

    def _peers_to_dial(self) -> Mapping[RaftID, Seconds]:
        core = self._core
        if core is None or self._is_disk_full:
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
        """Replicate a command; see `interface.Raft`.  A turn's proposals share append and sync."""
        limit = self._config.max_command_bytes
        if len(command) > limit:
            raise TooLargeError(f"a command of {len(command)} bytes; the limit is {limit}")
        return await self._submit(command)

    async def _submit(self, command: bytes | Change) -> bytes:
        """Queue a command or membership change, and wait for its result."""
        core = self._require_leader()
        if self.is_short_of_room:
            raise DiskFullError(_DISK_FULL_MESSAGE)
        if self._successor is not None:
            raise NotLeaderError(None)
        future = self._proposals.add(command)
        self._wakeup.set()
        try:
            with self._proposal_timeouts.start():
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
            self._wakeup.set()

    def _require_leader(self) -> Core:
        """Return the core if this member leads; otherwise raise NotLeaderError."""
        core = self._core
        if core is None or self._is_hung or not core.syncobj.leads:
            raise NotLeaderError(self.leader)
        return core

    async def retain_keys(self, names: Collection[str]) -> None:
        """Destroy the keys that are no longer needed; see `interface.Raft`."""
        core = self._core
        if core is None:
            raise UnavailableError("the raft member does not run")
        applied = core.syncobj.applied
        unapplied = (command for command, index, _ in core.log.entries if index > applied)
        self._needed_keys = names, applied
        # `start=1` skips the type byte with which each command in the log begins.
        await self._storage.retain_keys({*names, *names_in(unapplied, start=1)})

    async def reseal(self, sealer: Sealer) -> None:
        """Re-encrypt all files (`Storage.reseal`).  Raises UnavailableError if not running."""
        if self._core is None:
            raise UnavailableError("the raft member does not run")
        await self._storage.reseal(sealer)

    async def barrier(self) -> int:
        """Wait until a local read is linearizable; see `interface.Raft`."""
        core = self._require_leader()
        # A sole voter is a majority by itself, so it need not ask anybody.
        if core.is_confirmed_by((self._me, core.syncobj.term)):
            return core.syncobj.applied
        future = self._barriers.add()
        self._serve_reads(core)
        try:
            async with asyncio.timeout(2 * core.syncobj.election_max_s):
                return await future
        except TimeoutError as error:
            raise NoQuorumError("no majority of raft members answers") from error

    def witness(self) -> Witness | None:
        """Return our id and term, to send with a forwarded read; None if not running."""
        return None if self._core is None else (self._me, self._core.syncobj.term)

    def is_confirmed_by(self, witness: Witness) -> bool:
        """Return whether the witness lets a read skip `barrier`; see `Core.is_confirmed_by`."""
        return self._core is not None and self._core.is_confirmed_by(witness)

    async def add_learner(self, member: RaftID) -> None:
        """Add a learner, unless it is a member already; see `interface.Raft`."""
        configuration = self._require_leader().configuration
        if member not in configuration.voters + configuration.learners:
            await self._submit(Change("learn", member))

    async def promote(self, member: RaftID) -> None:
        """Make a learner a voter, unless it is one already; see `interface.Raft`."""
        if member not in self._require_leader().configuration.voters:
            await self._submit(Change("add", member))

    async def remove(self, member: RaftID) -> None:
        """Remove a voter or learner, if it is a member; see `interface.Raft`."""
        configuration = self._require_leader().configuration
        if member in configuration.learners:
            await self._submit(Change("forget", member))
        elif member in configuration.voters:
            await self._submit(Change("rem", member))

    async def transfer(self, to: RaftID | None = None) -> None:
        """Transfer leadership to another voter; see `interface.Raft`."""
        core = self._require_leader()
        self._successor = core.successor(to)
        self._transfer_sent_at = float("-inf")
        self._wakeup.set()
        stepped_down = asyncio.Event()

        def check_stepped_down() -> None:
            if not core.syncobj.leads:
                stepped_down.set()

        unsubscribe = self.subscribe(check_stepped_down)
        try:
            async with asyncio.timeout(3 * core.syncobj.election_max_s):
                await stepped_down.wait()
        except TimeoutError as error:
            raise UnavailableError(f"{self._successor} did not take over") from error
        finally:
            unsubscribe()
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
        silence_s = self._ports.clock.monotonic() - core.guard.leader_heard_at
        return core.syncobj.leads or silence_s < core.syncobj.election_max_s

    @property
    def has_one_voter(self) -> bool:
        """Whether the leader is a majority by itself; cheaper than `status`."""
        return self._core is not None and len(self._core.configuration.voters) == 1

    @property
    def has_room(self) -> bool:
        """Whether the disk has space; without it, this member takes no part in the cluster."""
        return not self._is_disk_full

    @property
    def is_short_of_room(self) -> bool:
        """Whether the disk is full, or so nearly full that this member refuses proposals."""
        return self._is_disk_full or self._storage.journal.is_short

    def unapplied(self) -> Mapping[int, bytes]:
        """Return the unapplied commands by index, committed or not; empty if not running."""
        return {} if self._core is None else self._core.unapplied()

    def hang_up(self) -> None:
        """Close all current connections to other members; new ones are made afterwards."""
        self._links.hang_up()

    def check_room(self) -> None:
        """Raise DiskFullError if the disk is full."""
        if self._is_disk_full:
            raise DiskFullError(_DISK_FULL_MESSAGE)

    def leading_term(self) -> int | None:
        """Return the current term if `status` would report this member as leader, or else None."""
        core = self._core
        if core is None or self._is_stuck or not core.syncobj.leads:
            return None
        return core.syncobj.term

    def status(self) -> Status:
        """Return this member's status, which is all zeros while it is not running."""
        return status_of(self._me, self._core, self._links, is_stuck=self._is_stuck)

    def subscribe(self, callback: Callable[[], None]) -> Callable[[], None]:
        """Register a callback for state changes; see `interface.Raft`."""
        self._subscribed_count += 1
        number = self._subscribed_count
        self._subscribers[number] = callback

        def unsubscribe() -> None:
            self._subscribers.pop(number, None)

        return unsubscribe

    async def attach(self, member: RaftID, connection: Connection) -> None:
        """Serve a peer's connection until it ends, then close it; see `interface.Raft`."""
        await self._links.serve(member, connection)
