"""Decides, without I/O, which of several holders runs the program that moves the floating address.

Where a provider's firewall drops VRRP, no router hears the others, so every candidate holds the
address.  The holders then ask each other for their `Standing` over the swarm's own connections,
which needs no leader.  The best of them is the *claimant*, and runs the program; the other holders
are its *rivals*.

The holders may disagree for a moment, so that two of them run the program, and the provider obeys
the last call.  So the claimant runs the program again whenever a rival may have run it.
"""

from collections.abc import Mapping

from swarmd.model.base import Record
from swarmd.ports import Seconds
from swarmd.ports.vrrp import Fitness

#: The claimant repeats the program at this interval, because a holder that it has never heard from
#: may have run the program too.
CLAIM_INTERVAL_S: Seconds = 60.0
RETRY_INTERVAL_S: Seconds = 5.0
#: A node that does not know its fitness ranks above one that knows that it fails.
_UNKNOWN_FITNESS = Fitness.FAILING + 0.5


class Standing(Record, frozen=True, kw_only=True):
    """A candidate's report to the others, from which they choose the claimant."""

    #: the address that it holds; empty if it holds none
    address: str = ""
    #: a `Fitness`; None while a swarmd that has just started does not know it
    fitness: int | None = None
    #: True if this node is the one that runs the program.
    is_claimant: bool = False
    #: True if its program has failed, and has not succeeded since.
    has_failed: bool = False
    #: When it last ran the program, by its own clock.  Others only look for a change of this value.
    #: A count of runs would not do, because it could repeat after a restart.
    ran_at: Seconds = 0.0


def choose_claimant(source: str, own: Standing, rivals: Mapping[str, Standing]) -> str:
    """Return the fittest holder.  Among equals the claimant stays, as in the routers' election.

    Holders are named by their own addresses, and `source` is this node's.  A rival whose program
    fails is passed over, unless it could serve clients and this node cannot.
    """
    holders = {}
    for host, rival in rivals.items():
        only_rival_can_serve = own.fitness == Fitness.FAILING and rival.fitness != Fitness.FAILING
        if not rival.has_failed or only_rival_can_serve:
            holders[host] = rival
    holders[source] = own
    return max(holders, key=lambda host: (*_rank(holders[host]), host))


def _rank(standing: Standing) -> tuple[float, bool]:
    fitness = _UNKNOWN_FITNESS if standing.fitness is None else standing.fitness
    return fitness, standing.is_claimant


class Claim:
    """Schedules one holder's runs of the program.  `now` is when this node got the address."""

    def __init__(self, now: Seconds) -> None:
        #: True if another holder is the claimant.  Before the first `compare`, nobody is.
        self.has_yielded = False
        #: True if this node is the claimant.
        self._is_chosen = False
        #: True if the program has failed in a way that should make the rivals pass this node over.
        self._has_failed = False
        #: True if the last run failed, even if that is no reason yet to pass this node over.
        self._is_retrying = False
        #: True if the last run succeeded, and nothing suggests that a rival has run since.
        self._is_settled = False
        self._ran_at = now
        self._rivals: Mapping[str, Standing] = {}
        #: since when each former rival has been missing
        self._missing_since: dict[str, Seconds] = {}

    def describe(self, address: str, fitness: int | None) -> Standing:
        """Return this node's standing."""
        return Standing(
            address=address,
            fitness=fitness,
            is_claimant=self._is_chosen and not self._has_failed,
            has_failed=self._has_failed,
            ran_at=self._ran_at,
        )

    def compare(
        self, source: str, own: Standing, rivals: Mapping[str, Standing], now: Seconds
    ) -> None:
        """Take the answers of the other holders, and decide whether this node is the claimant."""
        self._is_chosen = choose_claimant(source, own, rivals) == source
        self.has_yielded = not self._is_chosen
        if self.has_yielded or _last_run_times(rivals) != _last_run_times(self._rivals):
            self._is_settled = False
        self._missing_since = {
            host: self._missing_since.get(host, now)
            for host in (*self._missing_since, *self._rivals)
            if host not in rivals
        }
        self._rivals = rivals

    def is_due(self, now: Seconds) -> bool:
        """Whether to run the program now."""
        return self._is_chosen and now >= self._ran_at + self._choose_pause_s()

    def end_run(self, now: Seconds, *, has_succeeded: bool) -> None:
        """Take the result of a run.  Even one that failed may have moved the address."""
        # If the address already led here, one failed repetition does not count.  Another holder
        # would take over, and moving the address breaks connections.
        self._has_failed = not has_succeeded and not self._is_settled
        self._is_retrying = not has_succeeded
        self._is_settled = has_succeeded and self._is_chosen
        self._ran_at = now

    def _choose_pause_s(self) -> Seconds:
        """Return how long after the last run the next one is due."""
        if self._is_retrying:
            # Providers limit the rate of calls.  So each failing holder waits longer the more of
            # them there are, and together they call as often as a single one would.
            failing_count = 1 + sum(rival.has_failed for rival in self._rivals.values())
            return min(failing_count * RETRY_INTERVAL_S, CLAIM_INTERVAL_S)
        if not self._is_settled:
            return 0.0
        # A rival that no longer answers may still run the program once more before it dies.  So we
        # repeat ours soon after it went missing.  Each pause is as long as the rival had been
        # missing at our last run, which doubles the pauses.
        missing_for_s = [self._ran_at - since for since in self._missing_since.values()]
        pause_s = min([CLAIM_INTERVAL_S, *missing_for_s])
        return max(RETRY_INTERVAL_S, pause_s)


def _last_run_times(rivals: Mapping[str, Standing]) -> dict[str, Seconds]:
    return {host: rival.ran_at for host, rival in rivals.items()}
