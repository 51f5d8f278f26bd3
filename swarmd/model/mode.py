"""The mode of a service: replicated or global, long-running or a job."""

from enum import StrEnum
from typing import assert_never

from swarmd.model.base import Record


class Replicated(Record, frozen=True, kw_only=True):
    """A number of equal tasks."""

    replicas: int | None = None


class Global(Record, frozen=True, kw_only=True):
    """A task on every node that fits."""


class ReplicatedJob(Record, frozen=True, kw_only=True):
    """A number of tasks that run to completion."""

    max_concurrent: int | None = None
    total_completions: int | None = None


class GlobalJob(Record, frozen=True, kw_only=True):
    """A task on every node that runs to completion."""


class ModeKind(StrEnum):
    """The service modes, by Docker's names."""

    REPLICATED = "replicated"
    GLOBAL = "global"
    REPLICATED_JOB = "replicated-job"
    GLOBAL_JOB = "global-job"

    @property
    def is_per_node(self) -> bool:
        """Whether the mode has one slot per node instead of numbered slots."""
        match self:
            case ModeKind.GLOBAL | ModeKind.GLOBAL_JOB:
                return True
            case ModeKind.REPLICATED | ModeKind.REPLICATED_JOB:
                return False
            case _:
                assert_never(self)

    @property
    def is_job(self) -> bool:
        """Whether the mode's tasks run to completion."""
        match self:
            case ModeKind.REPLICATED_JOB | ModeKind.GLOBAL_JOB:
                return True
            case ModeKind.REPLICATED | ModeKind.GLOBAL:
                return False
            case _:
                assert_never(self)


class ServiceMode(Record, frozen=True, kw_only=True):
    """A service's mode; exactly one field is set."""

    replicated: Replicated | None = None
    global_: Global | None = None
    replicated_job: ReplicatedJob | None = None
    global_job: GlobalJob | None = None

    @property
    def kind(self) -> ModeKind:
        """The mode whose field is set.  If none is, this is Docker's default: replicated."""
        if self.replicated_job is not None:
            return ModeKind.REPLICATED_JOB
        if self.global_job is not None:
            return ModeKind.GLOBAL_JOB
        return ModeKind.REPLICATED if self.global_ is None else ModeKind.GLOBAL
