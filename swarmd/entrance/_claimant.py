"""Which of several holders runs the program that moves the floating address, and when.  Pure.

Where a hoster's firewall drops VRRP, every candidate holds the address.  The holders then compare
their standings over the swarm's own connections, which needs no leader.  They may disagree for a
moment, and the hoster obeys the last call.  So the claimant runs its program again whenever a rival
may have run its own.
"""

from collections.abc import Mapping

from swarmd.model.base import Record
from swarmd.ports import Seconds
from swarmd.ports.vrrp import Fitness

#: The claimant repeats its program, because a holder that it has never heard may have run its own.
CLAIM_INTERVAL_S: Seconds = 60.0
RETRY_INTERVAL_S: Seconds = 5.0
#: A node that does not know its fitness ranks above one that knows that it fails.
_UNKNOWN_FITNESS = Fitness.FAILING + 0.5


class Standing(Record, frozen=True, kw_only=True):
    """What a candidate tells another."""

    #: the address that it holds; empty if it holds none
    address: str = ""
    #: a `Fitness`; None while a swarmd that has just started does not know it
    fitness: int | None = None
    #: True if this node is the one that runs the program.
    is_claimant: bool = False
    #: True if its program has failed, and has not succeeded since.
    has_failed: bool = False
    #: When its last run ended, by its own clock.  Unlike a count, this changes with a restart too.
    ran_at: Seconds = 0.0


def choose_claimant(source: str, own: Standing, rivals: Mapping[str, Standing]) -> str:
    """Return the fittest holder.  Among equals the claimant stays, as in the routers' election.

    Holders are named by their own addresses, and `source` is this node's.  A rival whose program
    fails is passed over, unless it could serve clients and this node cannot.
    """
    holders = {
        host: rival
        for host, rival in rivals.items()
        if not rival.has_failed or own.fitness == Fitness.FAILING != rival.fitness
    }
    holders[source] = own
    return max(holders, key=lambda host: (*_rank(holders[host]), host))


def _rank(standing: Standing) -> tuple[float, bool]:
    fitness = _UNKNOWN_FITNESS if standing.fitness is None else standing.fitness
    return fitness, standing.is_claimant


class Claim:
    """A holder's runs of its program, from the moment `now` at which it got the address."""

    def __init__(self, now: Seconds) -> None:
        #: True if the program falls to another holder.
        self.has_yielded = False
        self._is_chosen = False
        self._has_failed = False
        #: True if the last run failed, even if that is no reason yet to pass this node over.
        self._is_retrying = False
        #: True if the last run succeeded, and nothing suggests that a rival has run since.
        self._is_settled = False
        self._ran_at = now
        self._rivals: Mapping[str, Standing] = {}
        #: since when each former rival has been missing
        self._missing: dict[str, Seconds] = {}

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
        """Take the answers of the other holders, and decide whether the program falls to this one."""
        self._is_chosen = choose_claimant(source, own, rivals) == source
        self.has_yielded = not self._is_chosen
        if self.has_yielded or _list_runs(rivals) != _list_runs(self._rivals):
            self._is_settled = False
        self._missing = {
            host: self._missing.get(host, now)
            for host in (*self._missing, *self._rivals)
            if host not in rivals
        }
        self._rivals = rivals

    def is_due(self, now: Seconds) -> bool:
        """Whether to run the program now."""
        return self._is_chosen and now >= self._ran_at + self._choose_pause_s()

    def end_run(self, now: Seconds, *, has_succeeded: bool) -> None:
        """Take the result of a run.  Even one that failed may have moved the address."""
        # One failure of a mere repetition is no reason to move the address, and break connections.
        self._has_failed = not (has_succeeded or self._is_settled)
        self._is_retrying = not has_succeeded
        self._is_settled = has_succeeded and self._is_chosen
        self._ran_at = now

    def _choose_pause_s(self) -> Seconds:
        if self._is_retrying:
            # Hosters limit the rate of calls, so the holders that fail share that of one.
            failing = 1 + sum(rival.has_failed for rival in self._rivals.values())
            return min(failing * RETRY_INTERVAL_S, CLAIM_INTERVAL_S)
        if not self._is_settled:
            return 0.0
        # A rival that has fallen silent may still run its program, and die only then.  So the
        # pauses begin short, and double.
        silences = (self._ran_at - since for since in self._missing.values())
        return max(RETRY_INTERVAL_S, min((CLAIM_INTERVAL_S, *silences)))


def _list_runs(rivals: Mapping[str, Standing]) -> dict[str, Seconds]:
    return {host: rival.ran_at for host, rival in rivals.items()}
