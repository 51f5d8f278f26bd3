"""Bugs in what runs: containers, jobs, the secrets and configs of tasks."""

from collections.abc import Sequence
from typing import Any

import msgspec
import pytest

from swarmd.api.docker import services
from swarmd.api.writes import generated
from swarmd.dispatcher import server
from swarmd.dispatcher.assignments import AssignmentFeed
from swarmd.dispatcher.control import jobs
from swarmd.dispatcher.control.slots import Cleanliness, SlotKey
from swarmd.model.assignment import Assignments, PayloadData, PayloadRequest
from swarmd.model.ids import NodeID
from swarmd.model.task import Task
from swarmd.ports import Crypto, MemoryFile
from swarmd.sim.fakes.disk import DiskState, _Content
from swarmd.sim.fakes.memory_files import SimMemoryFiles
from swarmd.sim.host import Host
from swarmd.sim.workloads.payloads import data_of
from swarmd.store.view import View
from tests.sim.planted import stories
from tests.sim.planted.bug import Seed, breaks
from tests.sim.planted.placing import CALM


@breaks(
    "a container is removed by a complete set of assignments only",
    Seed(0, CALM),
    "removed the running container of task",
)
def a_part_of_the_assignments_taken_for_all(patch: pytest.MonkeyPatch) -> None:
    following = AssignmentFeed.next

    def complete(feed: AssignmentFeed, view: View) -> Assignments | None:
        message = following(feed, view)
        if message is None:
            return None
        return msgspec.structs.replace(message, is_complete=True, sequence=1)

    patch.setattr(AssignmentFeed, "next", complete)


@breaks("a job keeps to its concurrency limit", stories.a_job_that_runs_twice, "of 2 at once")
def a_busy_slot_left_out_of_the_count(patch: pytest.MonkeyPatch) -> None:
    class OneLess(frozenset[SlotKey]):
        def __len__(self) -> int:
            return max(0, super().__len__() - 1)

    busy = jobs._busy_slots
    patch.setattr(jobs, "_busy_slots", lambda view, service: OneLess(busy(view, service)))


@breaks(
    "a job's run counts its own completions", stories.a_job_that_runs_twice, "completions, and has"
)
def completions_of_an_earlier_run_counted(patch: pytest.MonkeyPatch) -> None:
    class Everything(Cleanliness):
        def is_clean(self, task: Task) -> bool:
            return task.has_completed

    patch.setattr(services, "Cleanliness", Everything)


@breaks("what has completed does not run again", Seed(0, CALM), "again, which had completed")
def completions_forgotten(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(jobs, "completed", lambda _view, _service: frozenset())
    patch.setattr(jobs, "_has_given_up", lambda *_: False)


@breaks(
    "a task gets the data that its spec names",
    stories.a_secret_that_changes_while_its_tasks_start,
    "where its spec names",
)
def newer_data_than_the_spec_names(patch: pytest.MonkeyPatch) -> None:
    def newest(view: View, _crypto: Crypto, _node: NodeID, request: PayloadRequest) -> PayloadData:
        payload = view.secret(request.id) or view.config(request.id)
        return PayloadData(data=data_of(view.newest(payload)), templating="")

    patch.setattr(server, "payload_for", newest)


@breaks("a secret is generated once", Seed(4, CALM), "was generated again")
def a_new_password_at_each_deployment(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(generated, "find_newest", lambda *_: None)


@breaks(
    "a secret's plain data never reaches a disk",
    Seed(0, CALM),
    "has a secret's data on its disk, in swap",
)
def a_secret_that_is_swapped_out(patch: pytest.MonkeyPatch) -> None:
    write = SimMemoryFiles.write
    init = Host.__init__
    disks: dict[int, DiskState] = {}

    def remembered(host: Host, *about: Any) -> None:
        init(host, *about)
        disks[id(host.memory)] = host.disk

    async def swapped(
        memory: SimMemoryFiles, folder: str, files: Sequence[MemoryFile], **owner: int
    ) -> None:
        await write(memory, folder, files, **owner)
        for file in files:
            disks[id(memory._state)].files.setdefault("swap", _Content()).seen.extend(file.data)

    patch.setattr(Host, "__init__", remembered)
    patch.setattr(SimMemoryFiles, "write", swapped)
