"""Supervises this node's VRRP router, which takes part in electing who has the floating address.

The *floating address* is an IP address that moves between nodes.  The leader's *plan* names that
address and the *candidates*, the nodes that may have it.  The candidates' routers (keepalived)
elect the *holder* among themselves.  swarmd only configures its router and reports the node's
*fitness*: how well the node can serve clients.  Until a node has heard from a leader, its router
keeps the configuration that it has.

In a *hand-over*, the holder gives up the address, and the new holder *relays* the packets of open
connections back to the old one.  Where a provider routes the address, a holder *claims* the address
by running the operator's program.  `_claimant` decides which of several holders does so.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial

from msgspec.structs import replace

from swarmd.entrance._claimant import CLAIM_INTERVAL_S, RETRY_INTERVAL_S, Claim, Standing
from swarmd.entrance._reach import Reach
from swarmd.entrance.obstacles import check_start, check_unused, configure
from swarmd.errors import PreconditionError, ProgramError, SwarmError
from swarmd.lib.bell import Bell
from swarmd.lib.settled import Settled
from swarmd.model.faults import Fault, FaultKind
from swarmd.model.ids import NodeID
from swarmd.model.networking.floating import FloatingPlan
from swarmd.peers import methods
from swarmd.ports import Kernel, Link, Peer, Seconds
from swarmd.ports.vrrp import FITNESS_LIFETIME_S, CheckVrrpConfig, Fitness, Vrrp, VrrpConfig
from swarmd.routes.loop import ProxyLoop
from swarmd.wire.packed import pack, unpack

log = logging.getLogger(__name__)

_CHECK_INTERVAL_S: Seconds = 1.0
#: How often a holder that has a claiming program asks its peers whether they hold the address too,
#: and how long it waits for their answers.  So it notices a dead peer within twice this time.
_STANDING_INTERVAL_S: Seconds = 2.0
#: A router that hears no other router takes the address within this time from its start.  If the
#: address arrives later than that, the address must have come from another holder.
_LISTENING_S: Seconds = 10.0
#: The time-outs of the three steps of a hand-over.  Together they must be less than
#: `RELAY_LIFETIME_S`.
_CALL_TIMEOUT_S: Seconds = 3.0
_ELECTION_TIMEOUT_S: Seconds = 4.0
_FINISH_REQUESTS_S: Seconds = 8.0
_POLL_INTERVAL_S: Seconds = 0.2
#: After an update of keepalived the holder restarts last, when the others can take the address.
_HOLDER_RESTART_DELAY_S: Seconds = 10.0
#: The holder waits this long at most for peers that cannot relay its connections, as during an
#: upgrade of swarmd.
_MAX_RESTART_DELAY_S: Seconds = 300.0
#: How long the router keeps a peer that the plan no longer has.
_FORMER_PEER_S: Seconds = 2 * FITNESS_LIFETIME_S

#: Calls a method of another node without a payload, and returns the answer.  Raises SwarmError or OSError.
CallNode = Callable[[NodeID, str], Awaitable[bytes]]
#: Like `CallNode`, but finds the node by its IP address, so it works before any leader was heard.
CallHost = Callable[[str, str], Awaitable[bytes]]


class FloatingLoop:
    """Runs one node's VRRP router, and claims the floating address while the node holds it.

    `program` is the operator's program that moves the address, or "" if there is none.
    """

    def __init__(
        self,
        vrrp: Vrrp,
        kernel: Kernel,
        proxy: ProxyLoop,
        call_node: CallNode,
        *,
        node_id: NodeID,
        program: str,
    ) -> None:
        self._vrrp = vrrp
        self._kernel = kernel
        self._proxy = proxy
        self._call_node = call_node
        self._node_id = node_id
        self._program = program
        self._reconcile_wakeup = Bell()
        self._claim_wakeup = Bell()
        #: Lets `settle` wait for a pass of the loop in `run` that begins after the call.
        self._settled = Settled()
        self._plan: FloatingPlan | None = None
        #: False until a leader was heard; until then, a `_plan` of None means "unknown"
        self._knows_plan = False
        #: The router's config while this node is the holder.
        self._held_config: VrrpConfig | None = None
        #: The fitness that the router was last told.  It becomes `DRAINING` only when the hand-over
        #: has ended.
        self._fitness: Fitness | None = None
        #: whether that fitness takes a drain into account
        self._has_drained = False
        #: whether a hand-over is running, during which this host still serves its open connections
        self._is_retaining = False
        #: when this swarmd began to supervise the present router
        self._supervised_since: Seconds = 0.0
        #: True if the address has just come from a holder that the router heard, which proves that
        #: VRRP passes.
        self._has_just_won_election = False
        self._claim = Claim(0.0)
        #: when each peer that the plan no longer has is dropped
        self._former_peers: dict[str, Seconds] = {}
        #: The last error of the router, of claiming and of a restart; each is "" if there is none.
        self._router_problem = ""
        self._claim_problem = ""
        self._restart_problem = ""
        #: Since when the router has needed a restart.
        self._outdated_since: Seconds | None = None
        #: When to try the router's restart next.
        self._restart_at: Seconds = 0.0
        #: Used by `answer_check` and before a restart.  A start checks the config by itself.
        self.check_config: CheckVrrpConfig | None = None
        #: With None, all tasks count as reachable.
        self.reach: Reach | None = None
        #: With None, no other holder is asked before a leader has named the nodes.
        self.call_host: CallHost | None = None

    @property
    def is_needed(self) -> bool:
        """Whether `run` has work."""
        return self._plan is not None or self._vrrp.may_run()

    @property
    def is_holder(self) -> bool:
        """Whether the host had the address at the last check."""
        return self._held_config is not None

    @property
    def gets_clients(self) -> bool:
        """Whether this node holds the address, and no other holder claims it instead."""
        return self.is_holder and not self._claim.has_yielded

    @property
    def may_hand_over(self) -> bool:
        """Whether this node is a working candidate whose router was not yet told of a drain."""
        is_candidate = self._plan is not None and not self._router_problem
        return is_candidate and self._fitness is not Fitness.FAILING and not self._has_drained

    def follow(self, plan: FloatingPlan | None) -> None:
        """Store the leader's plan, which is None if this node is not a candidate."""
        self._plan = plan
        self._knows_plan = True
        self._reconcile_wakeup.ring()

    async def settle(self) -> None:
        """Wait until the router knows whether the node is draining, and a hand-over has ended."""
        if self.is_needed:
            self._settled.tell()
            self._reconcile_wakeup.ring()
            await self._settled.wait()

    def list_faults(self) -> Iterator[Fault]:
        """Yield the faults of the floating address, for the leader."""
        if self._router_problem:
            yield Fault(kind=FaultKind.FLOATING_ROUTER, detail=self._router_problem)
        if self._held_config:
            yield Fault(kind=FaultKind.FLOATING_HOLDER, subject=self._held_config.address)
            if self._claim_problem:
                yield Fault(kind=FaultKind.FLOATING_CLAIM, detail=self._claim_problem)

    async def answer_check(self, _peer: Peer | None, payload: bytes) -> bytes:
        """Check the `FloatingPlan` in `payload`.  Return why this node cannot follow it, or ""."""
        plan = unpack(payload, FloatingPlan)
        try:
            links = await self._kernel.list_links()
            current = await self._vrrp.read_config()
            if current is None or current.address != plan.address:
                config = configure(plan, self._node_id, links)
                await check_start(self._vrrp, config, links)
                if self.check_config:
                    await self.check_config(config)
        except (OSError, SwarmError) as error:
            return pack(str(error))
        return pack("")

    async def answer_relay(self, peer: Peer | None, _payload: bytes) -> bytes:
        """Prepare to take the address from the caller.  Raises SwarmError."""
        old_holder = None
        if self._plan and peer:
            old_holder = self._plan.candidates.get(NodeID(peer.node_id))
        if old_holder is None:
            raise PreconditionError("only candidates hand the floating address to each other")
        try:
            config = await self._vrrp.read_config()
            links = await self._kernel.list_links()
            # Do not relay if this host has or retains the address itself.  The packets of its own
            # open connections would be sent to the caller too.
            if config and not (self._is_retaining or _has_address(links, config)):
                await self._vrrp.relay_connections(config, old_holder)
        except OSError as error:
            raise ProgramError(str(error)) from error
        return b""

    async def answer_standing(self, peer: Peer | None, _payload: bytes) -> bytes:
        """Answer another candidate with this node's `Standing`.  Raises PreconditionError."""
        if not (peer and self._is_candidate(peer)):
            raise PreconditionError("only candidates ask each other about the floating address")
        return pack(self._describe_standing())

    def _is_candidate(self, peer: Peer) -> bool:
        if self._plan:
            return peer.node_id in self._plan.candidates
        # No plan is known, as after a restart of swarmd.  The router that kept running still has
        # the candidates' addresses in its configuration.
        return self._held_config is not None and peer.host in self._held_config.peers

    async def run(self, is_removed: Callable[[], bool]) -> None:
        """Supervise the router until cancelled.  The router keeps running afterwards."""
        self._supervised_since = asyncio.get_running_loop().time()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._claim_while_holding())
            if self.reach:
                group.create_task(self.reach.run(lambda: self.is_needed))
            while True:
                if is_removed():
                    self._plan = None
                    self._knows_plan = True
                generation = self._settled.begin()
                try:
                    await self._reconcile()
                    self._router_problem = ""
                except (OSError, SwarmError) as error:
                    if str(error) != self._router_problem:
                        log.warning("cannot hold the floating address", extra={"reason": error})
                    self._router_problem = str(error)
                    self._set_held_config(None)
                self._settled.end(generation)
                await self._reconcile_wakeup.wait(_CHECK_INTERVAL_S if self.is_needed else None)

    async def _reconcile(self) -> None:
        """Make the router follow the plan, restart it after an update, and set its fitness."""
        links = await self._kernel.list_links()
        running_config = await self._vrrp.read_config()
        try:
            planned = configure(self._plan, self._node_id, links) if self._plan else None
        except PreconditionError:
            await self._vrrp.stop()  # it may have an address that the swarm has given up
            raise
        config = planned if self._knows_plan else running_config
        if not (config and running_config and await self._can_reload(running_config, config)):
            await self._replace_router(config)
            return
        config = self._keep_former_peers(running_config, config)
        if config != running_config:
            await self._vrrp.reload(config)
        was_holder = self.is_holder
        self._set_held_config(config if _has_address(links, config) else None)
        await self._vrrp.end_retention(config)  # swarmd may have been killed in a hand-over
        if await self._is_restart_due(config):
            await self._restart_router(config)
        fitness = self._judge_fitness()
        is_draining = self._proxy.is_draining
        # A hand-over is due when a holder begins to drain, and also when the address arrives just
        # after the drain has begun.
        has_changed = fitness != self._fitness or not was_holder
        is_draining_holder = fitness is Fitness.DRAINING and self.is_holder
        if is_draining_holder and has_changed and config.peers:
            try:
                await self._request_relays(config)
                await self._hand_over(config, partial(self._vrrp.set_fitness, Fitness.DRAINING))
            except OSError as error:  # the address must move all the same
                log.warning("could not keep the open connections", extra={"reason": error})
        self._fitness = fitness
        self._has_drained = is_draining
        await self._vrrp.set_fitness(fitness)

    async def _can_reload(self, current: VrrpConfig, wanted: VrrpConfig) -> bool:
        """Return whether the router runs, and at most its peers have to change."""
        differs_only_in_peers = wanted == replace(current, peers=wanted.peers)
        return differs_only_in_peers and await self._vrrp.is_running()

    def _keep_former_peers(self, current: VrrpConfig, wanted: VrrpConfig) -> VrrpConfig:
        """Return `wanted`, with the peers that were removed only recently.

        A holder whose swarmd is down does not learn that it was removed.  It gives up the address
        only if it hears a better router, so we must keep sending to it for a while.
        """
        now = asyncio.get_running_loop().time()
        self._former_peers = {
            peer: self._former_peers.get(peer, now + _FORMER_PEER_S)
            for peer in current.peers
            if peer not in wanted.peers
        }
        recent_peers = (peer for peer, until in self._former_peers.items() if now < until)
        return replace(wanted, peers=tuple(sorted((*wanted.peers, *recent_peers))))

    async def _replace_router(self, config: VrrpConfig | None) -> None:
        self._set_held_config(None)
        await self._vrrp.stop()
        if config:
            await check_start(self._vrrp, config, await self._kernel.list_links())
            await self._vrrp.start(config)
            self._supervised_since = asyncio.get_running_loop().time()
            await self._vrrp.set_fitness(self._judge_fitness())

    async def _is_restart_due(self, config: VrrpConfig) -> bool:
        """Return whether keepalived was updated and can be restarted now; if so, prepare for it."""
        if not await self._vrrp.is_outdated():
            self._outdated_since = None
            self._restart_problem = ""
            return False
        now = asyncio.get_running_loop().time()
        if self._outdated_since is None:
            self._outdated_since = now
            self._restart_at = now + (_HOLDER_RESTART_DELAY_S if self.is_holder else 0)
        if now < self._restart_at:
            return False
        self._restart_at = now + RETRY_INTERVAL_S
        problem = await self._prepare_restart(config, now - self._outdated_since)
        if problem and problem != self._restart_problem:
            log.warning(
                "keepalived was updated, and the old one runs on", extra={"reason": problem}
            )
        self._restart_problem = problem
        return not problem

    async def _prepare_restart(self, config: VrrpConfig, waited_s: Seconds) -> str:
        """Prepare a restart of the router.

        Return the reason why a restart would do harm now, or "" if a restart is safe.
        """
        try:
            if self.check_config:
                await self.check_config(config)
        except (OSError, ProgramError) as error:
            return str(error)
        if not (self.is_holder and config.peers):
            return ""
        if config.is_routed:
            return "a move of the address would break open connections: drain this node once"
        if await self._request_relays(config) or waited_s >= _MAX_RESTART_DELAY_S:
            return ""
        return "another node cannot relay the open connections yet"

    async def _restart_router(self, config: VrrpConfig) -> None:
        async def restart() -> None:
            await self._vrrp.restart(config)
            self._supervised_since = asyncio.get_running_loop().time()
            await self._vrrp.set_fitness(self._judge_fitness())

        log.info("restarting keepalived, because it was updated")
        if self.is_holder:
            await self._hand_over(config, restart)
        else:
            await restart()

    def _judge_fitness(self) -> Fitness | None:
        """Return the node's fitness, or None while a swarmd that has just started does not know it."""
        is_answering = self._proxy.is_answering  # None means that this is not known yet.
        if is_answering is False:
            return Fitness.FAILING
        # The shortfall is 0 if this node reaches the tasks that clients need, and None if unknown.
        shortfall = self.reach.judge(is_holder=self.gets_clients) if self.reach else 0
        if self._proxy.is_draining:
            return Fitness.FAILING if shortfall else Fitness.DRAINING
        if is_answering and shortfall is not None:
            return Fitness(Fitness.READY - shortfall)
        return None

    async def _request_relays(self, config: VrrpConfig) -> bool:
        """Ask the peers to relay the open connections to this host, and return whether all agreed."""
        if self._plan is None or config.is_routed:  # a relay needs a shared link
            return False
        peers = (node_id for node_id in self._plan.candidates if node_id != self._node_id)
        async with asyncio.TaskGroup() as group:
            requests = [group.create_task(self._request_relay(node_id)) for node_id in peers]
        return all(request.result() for request in requests)

    async def _hand_over(self, config: VrrpConfig, give_up: Callable[[], Awaitable[None]]) -> None:
        """Let another node take the new connections, while the open ones end here."""
        self._is_retaining = True
        try:
            await self._vrrp.retain_address(config)
            await give_up()
            if await self._wait_for_move(config, _ELECTION_TIMEOUT_S):
                self._proxy.close_kept_connections()
                has_returned = await self._wait_for_move(config, _FINISH_REQUESTS_S)
                if not has_returned:
                    await self._vrrp.reset_connections(config.address)
            elif config.is_routed:
                # Without VRRP the address stays, but another holder has begun its program by now.
                await asyncio.sleep(_FINISH_REQUESTS_S)
        finally:
            self._is_retaining = False
            await self._vrrp.end_retention(config)

    async def _request_relay(self, node_id: NodeID) -> bool:
        try:
            async with asyncio.timeout(_CALL_TIMEOUT_S):
                await self._call_node(node_id, methods.RELAY_FLOATING)
        except (OSError, SwarmError) as error:
            log.warning(
                "open connections may break if this node takes the floating address",
                extra={"node": node_id, "reason": str(error) or "it did not answer in time"},
            )
            return False
        return True

    async def _wait_for_move(self, config: VrrpConfig, timeout_s: Seconds) -> bool:
        """Wait until this host gains or loses the address.  Return False after the timeout."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        was_holder = self.is_holder
        while self.is_holder == was_holder and loop.time() < deadline:
            await asyncio.sleep(_POLL_INTERVAL_S)
            links = await self._kernel.list_links()
            self._set_held_config(config if _has_address(links, config) else None)
        return self.is_holder != was_holder

    def _set_held_config(self, config: VrrpConfig | None) -> None:
        was_holder = self.is_holder
        self._held_config = config
        if self.is_holder != was_holder:
            log.info("the floating address has moved", extra={"is_here": self.is_holder})
            now = asyncio.get_running_loop().time()
            self._has_just_won_election = (
                self.is_holder and now - self._supervised_since > _LISTENING_S
            )
            self._claim = Claim(now)
            self._claim_wakeup.ring()

    async def _claim_while_holding(self) -> None:
        """Keep claiming the address while this node holds it.

        This is a separate task from the loop in `run`, because the provider's answer may take long.
        """
        loop = asyncio.get_running_loop()
        while True:
            began_at = loop.time()
            config = self._held_config
            try:
                if config and self._program:
                    await self._run_program_if_due(config)
                else:
                    if config:
                        await check_unused(self._vrrp, config, await self._kernel.list_links())
                    self._claim_problem = ""
            except (OSError, SwarmError) as error:
                if str(error) != self._claim_problem:
                    log.warning("the floating address may not lead here", extra={"reason": error})
                self._claim_problem = str(error)
            if config and self._program:
                pause_s = max(0.0, began_at + _STANDING_INTERVAL_S - loop.time())
            else:
                pause_s = RETRY_INTERVAL_S if self._claim_problem else CLAIM_INTERVAL_S
            await self._claim_wakeup.wait(pause_s)

    async def _run_program_if_due(self, config: VrrpConfig) -> None:
        """Compare this node with the other holders, and run the program if it is the claimant."""
        loop = asyncio.get_running_loop()
        claim = self._claim
        # Winning an election proves that VRRP works, so there is no rival.  Asking would only
        # delay the program until the call to the dead former holder times out.
        is_alone = self._has_just_won_election
        self._has_just_won_election = False
        rivals = {} if is_alone else await self._find_rivals(config)
        if claim is not self._claim:  # the address has left meanwhile
            return
        claim.compare(config.source, self._describe_standing(), rivals, loop.time())
        if claim.has_yielded:
            self._claim_problem = ""
        if not claim.is_due(loop.time()):
            return
        try:
            await self._vrrp.run_program(self._program, config.address)
        except OSError, SwarmError:
            self._claim.end_run(loop.time(), has_succeeded=False)
            raise
        self._claim.end_run(loop.time(), has_succeeded=True)
        self._claim_problem = ""

    def _describe_standing(self) -> Standing:
        fitness = self._judge_fitness()
        if fitness is Fitness.DRAINING and not self._knows_plan:
            # The host is about to stop, and must not outrank a rival that does not know its fitness.
            fitness = Fitness.FAILING
        return self._claim.describe(self._held_config.address if self._held_config else "", fitness)

    async def _find_rivals(self, config: VrrpConfig) -> dict[str, Standing]:
        """Return the router's peers that answer and also hold the address."""
        async with asyncio.TaskGroup() as group:
            requests = {host: group.create_task(self._ask_standing(host)) for host in config.peers}
        standings = {host: task.result() for host, task in requests.items()}
        return {
            host: standing
            for host, standing in standings.items()
            if standing.address == config.address
        }

    async def _ask_standing(self, host: str) -> Standing:
        """Ask a peer for its standing.

        A node that does not answer counts as holding nothing, because two claimants do less harm
        than none.
        """
        try:
            async with asyncio.timeout(_STANDING_INTERVAL_S):
                return unpack(await self._call_peer(host, methods.FLOATING_STANDING), Standing)
        except OSError, SwarmError:
            return Standing()

    async def _call_peer(self, host: str, method: str) -> bytes:
        """Call a peer of the router.

        Find the peer by its node id if possible, because `host` alone does not tell the port.
        """
        candidates = self._plan.candidates if self._plan else {}
        for node_id, source in candidates.items():
            if source == host:
                # This fails if the data plane, which arrives after the plan, lacks the node so far.
                with contextlib.suppress(ConnectionError):
                    return await self._call_node(node_id, method)
        if self.call_host is None:
            raise ConnectionError(f"the node at {host} is not known yet")
        return await self.call_host(host, method)


def _has_address(links: Sequence[Link], config: VrrpConfig) -> bool:
    return any(link.name == config.interface and config.address in link.addresses for link in links)
