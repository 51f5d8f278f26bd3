"""Converts the worker's tasks to the records that are saved on disk, and back.

The *worker* decides the next step for each task.  Two things are saved for it: the leader's
assignments, and each task's `Memory`, which is what the agent has observed and decided.
"""

from collections.abc import Iterable, Iterator

import msgspec

from swarmd.agent.assigned import AssignedSet
from swarmd.agent.local import Local
from swarmd.agent.payloads import RegistryCredentials
from swarmd.agent.records import FORMAT, Saved, SavedAssignments, SavedMemories
from swarmd.agent.statuses import not_behind
from swarmd.agent.task import Rules, is_working
from swarmd.model.task import TaskState

#: This is saved in place of the engine's start id if the engine has stopped with running tasks.  It
#: differs from every real id, so the next swarmd process concludes that the engine has restarted.
_STOPPED_START_ID = "stopped"


def to_save(
    tasks: Iterable[Local],
    assigned: AssignedSet,
    credentials: RegistryCredentials,
    rules: Rules,
    engine_start: str = "",
) -> Saved:
    """Build the records from which the worker can continue after a restart."""
    tasks = list(tasks)
    assignments = SavedAssignments(
        format=FORMAT,
        cluster_id=rules.cluster_id,
        term=assigned.term,
        tasks=tuple(assigned.tasks.values()),
        specs=tuple(assigned.specs.values()),
        with_credentials=credentials.with_credentials,
    )
    has_cut_off_task = any(local.is_cut_off and is_working(local) for local in tasks)
    memories = SavedMemories(
        format=FORMAT,
        cluster_id=rules.cluster_id,
        boot=rules.boot,
        engine_start=_STOPPED_START_ID if has_cut_off_task else engine_start,
        memories=tuple(local.memory for local in tasks),
    )
    # Before the first complete set there is nothing that would be safe to act on.
    return Saved(assignments=assignments if assigned.is_complete else None, memories=memories)


def restored(
    saved: SavedMemories | None,
    assigned: AssignedSet,
    credentials: RegistryCredentials,
    rules: Rules,
) -> Iterator[Local]:
    """Yield each assigned task, with what was saved about it before the restart."""
    remembered = saved.memories if saved else ()
    memories = {memory.task_id: memory for memory in remembered}
    saved_boot = saved.boot if saved else ""
    for task in assigned.tasks.values():
        stored = assigned.spec_of(task)
        # Take the saved state, or the manager's status if that is further along.
        memory = not_behind(memories.get(task.id), task)
        if memory.status.state is TaskState.RUNNING and memory.readiness == "":
            # The saved state says "ready", but a later failure of the probe may have been reported
            # to the managers without being saved.  So the readiness counts as unknown.
            memory = msgspec.structs.replace(memory, readiness=None)
        has_started = memory.status.state.rank >= TaskState.STARTING.rank
        has_rebooted = saved_boot not in ("", rules.boot)
        yield Local(
            task=task,
            spec=stored.spec,
            digest=stored.digest,
            local_image=stored.local_images.get(task.node_id, ""),
            shared_image=stored.shared_image,
            memory=memory,
            registry_auth=credentials.registry_auth(task.service_id, stored.spec.image),
            is_of_earlier_boot=has_started and has_rebooted,
        )
