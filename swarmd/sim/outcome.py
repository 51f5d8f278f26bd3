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
    #: the managers' records alone: no nodes, services or tasks
    only_managers: bool = False
    #: the workload of `fleet` instead of the usual one
    fleet: bool = False
    #: the workload of `application` instead of the usual one
    application: bool = False
    #: the workload of `tenant` instead of the usual one
    tenant: bool = False
    #: the workload `releases.Canaries` instead of the usual one
    canaries: bool = False
    #: the usual workload gives most services a route; canaries get one, and verdicts
    routes: bool = False
    #: the swarm logs in to the registry of the tenant's images, again and again
    logins: bool = False
    #: names of faults; empty = all of them
    faults: tuple[str, ...] = ()
    #: the workload of `outages` instead of the usual one
    ledger: bool = False
    #: its clients know only a floating address
    floating: bool = False
    #: the workload of `followers` instead of the usual one
    followers: bool = False
    #: the workload of `previews` instead of the usual one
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


#: In the words of a violation: an id; a host or a service.
_ID = re.compile(r"\b([0-9a-z]{25})\b")
_NAME = re.compile(rf"\b(h\d+|{'|'.join((*NAMES, *CONTESTED, *FLEET, *SERVICES, *TENANT))})\b")


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """The result of running one seed."""

    digest: str
    #: the first invariant that did not hold, or empty
    violation: str
    #: requests that were answered, callbacks run
    answered: int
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
