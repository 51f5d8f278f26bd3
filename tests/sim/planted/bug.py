"""What a planted bug is, and the ways to find one."""

import re
from collections.abc import Callable, Iterator
from typing import Protocol

import msgspec
import pytest

from swarmd.raft.interface import ContradictionError
from swarmd.sim.outcome import Mix
from swarmd.sim.run import run as run_seed
from tests.sim.raft.runs import run as run_schedule
from tests.sim.raft.world import World as RaftWorld

Plant = Callable[[pytest.MonkeyPatch], None]


class Finder(Protocol):
    """A run of the product that must tell a violation once the bug is planted."""

    @property
    def words(self) -> str:
        """As the table has it."""
        ...

    def find(self) -> str:
        """The violation; empty if there was none."""
        ...

    def others(self) -> Iterator[Finder]:
        """The same with other seeds."""
        ...


class Transcript(msgspec.Struct, frozen=True):
    """A schedule of messages and crashes that is written down: chance seldom meets it."""

    schedule: Callable[[], RaftWorld]

    @property
    def words(self) -> str:
        return f"`{self.schedule.__name__}`"

    def find(self) -> str:
        try:
            return next(iter(self.schedule().violations), "")
        except ContradictionError as error:
            return str(error)

    def others(self) -> Iterator[Transcript]:
        return iter(())


class Schedule(msgspec.Struct, frozen=True):
    """A random schedule of Raft's messages and crashes: `tests.sim.raft.runs`."""

    voters: int
    seed: int
    faults: str

    @property
    def words(self) -> str:
        return f"`tests.sim.raft.runs {self.voters} {self.seed} {self.seed + 1} {self.faults}`"

    def find(self) -> str:
        return next(iter(run_schedule(self.voters, self.seed, self.faults).violations), "")

    def others(self) -> Iterator[Schedule]:
        return (Schedule(self.voters, seed, self.faults) for seed in range(400))


class Seed(msgspec.Struct, frozen=True):
    """A run of whole managers or of a whole swarm."""

    seed: int
    mix: Mix = Mix(only_managers=True)

    @property
    def words(self) -> str:
        return f"`{self.mix.command(self.seed)}`"

    def find(self) -> str:
        return run_seed(self.seed, mix=self.mix).violation

    def others(self) -> Iterator[Seed]:
        return (Seed(seed, self.mix) for seed in range(100) if seed != self.seed)


class Bug(msgspec.Struct, frozen=True):
    """One bug."""

    name: str
    #: that it breaks
    rule: str
    plant: Plant
    found_by: Finder
    #: words of the violation: that of this bug, and not of another
    told: str = ""


#: All of them, in the order of their modules.
BUGS: dict[str, Bug] = {}


def breaks(rule: str, found_by: Finder, told: str = "") -> Callable[[Plant], Plant]:
    """Register what plants a bug; it is called as the function is."""

    def register(plant: Plant) -> Plant:
        name = plant.__name__.replace("_", " ")
        assert name not in BUGS
        BUGS[name] = Bug(name, rule, plant, found_by, told)
        return plant

    return register


def found(bug: Bug, finder: Finder | None = None) -> str:
    """The violation with the bug planted, if it is the right one; nothing stays planted."""
    with pytest.MonkeyPatch.context() as patch:
        bug.plant(patch)
        violation = (finder or bug.found_by).find()
    return violation if re.search(bug.told, violation) else ""
