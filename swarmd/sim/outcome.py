"""A seed's settings and its result."""

import re

import msgspec

from swarmd.sim.workloads.application import SERVICES
from swarmd.sim.workloads.fleet import FLEET
from swarmd.sim.workloads.rivals import CONTESTED
from swarmd.sim.workloads.tenant import TENANT
from swarmd.sim.workloads.workload import NAMES


class Mix(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a run: the numbers of nodes and the kinds of faults."""

    managers: int = 3
    workers: int = 2
    #: Run only Raft and the store, without nodes, services or tasks.
    only_managers: bool = False
    #: Run the workload `fleet` instead of the usual one.
    fleet: bool = False
    #: Run the workload `application` instead of the usual one.
    application: bool = False
    #: Run the workload `tenant` instead of the usual one.
    tenant: bool = False
    #: Run the workload `releases.Canaries` instead of the usual one.
    canaries: bool = False
    #: Give most services of the usual workload a route. Canaries get a route and verdicts.
    routes: bool = False
    #: Make the swarm log in repeatedly to the registry of the tenant's images.
    logins: bool = False
    #: The names of the faults to inject. Empty means all of them.
    faults: tuple[str, ...] = ()
    #: Run the workload `outages` instead of the usual one.
    ledger: bool = False
    #: Let the clients of that workload know only a floating address.
    floating: bool = False
    #: Run the workload `followers` instead of the usual one.
    followers: bool = False
    #: Run the workload `previews` instead of the usual one.
    previews: bool = False

    def command(self, seed: int) -> str:
        """The command line that runs `seed` with these settings."""
        words = [f"python -m swarmd.sim --seed {seed}"]
        switches = (name for name, value in msgspec.structs.asdict(self).items() if value is True)
        words += (f"--{name.replace('_', '-')}" for name in switches)
        if self.managers != Mix().managers:
            words.append(f"--managers {self.managers}")
        if self.workers != Mix().workers:
            words.append(f"--workers {self.workers}")
        return " ".join([*words, *(f"--fault {fault}" for fault in self.faults)])


MIX = Mix()


#: Finds an id in the text of a violation.
_ID = re.compile(r"\b([0-9a-z]{25})\b")
#: Finds the name of a host or a service in it.
_NAME = re.compile(rf"\b(h\d+|{'|'.join((*NAMES, *CONTESTED, *FLEET, *SERVICES, *TENANT))})\b")


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """The result of running one seed."""

    digest: str
    #: The first violation of an invariant, or "" if there was none.
    violation: str
    #: The number of requests that were answered.
    answered: int
    #: The number of callbacks that the loop has run.
    steps: int
    #: the command that reproduces the run
    command: str

    @property
    def report(self) -> str:
        """A one-line summary, or the violation and the command that reproduces it."""
        if not self.violation:
            return f"{self.command}: {self.answered} requests, {self.steps} steps"
        suspect = _ID.search(self.violation) or _NAME.search(self.violation)
        story = f" --story {suspect[1]}" if suspect else ""
        return f"{self.violation}\nto see it again: {self.command}{story}"
