"""Decides what becomes of deployed tasks' anonymous volumes, and says which volumes start empty.

A new task would get a new, empty anonymous volume.  An *adoption* prevents that: it moves the files
of the old task's volume into a named volume.  If no new task is to mount the files, they are *set
aside* as a volume `NAME-before-TIME`.  A *slot* is one replica of a service, and its *home* is the
node that has its volumes.  A node is *silent* if it did not answer the request for its volumes.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.compose.notes import Remark, Risk
from swarmd.compose.project.data import Group, Swarm
from swarmd.compose.project.image_volumes import find_kept, make_source
from swarmd.compose.project.mounts import DATA_DIRECTORY
from swarmd.lib.advice import Advice, NextStep
from swarmd.model.settings import is_sticky
from swarmd.model.storage.places import Assumption
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volume_list import Volume
from swarmd.model.storage.volumes import expand_slot, volumes


class TaskVolume(NamedTuple):
    """An anonymous volume of the last task of a slot."""

    service: str
    #: 0 in a global service
    slot: int
    task_id: str
    node_id: str
    volume: str
    #: the path in the container, or empty if the node does not report it
    path: str
    is_running: bool


class Adoption(NamedTuple):
    """The files of an anonymous volume move into a named one."""

    old: TaskVolume
    name: str
    #: whether no new task mounts the files, which then go to `NAME-before-TIME`
    is_set_aside: bool


def list_task_volumes(swarm: Swarm) -> Iterator[TaskVolume]:
    """Yield the anonymous volumes of the stack's tasks, except those that a spec mounts by name."""
    if not swarm.services:
        return
    for volume in swarm.volumes()["Volumes"]:
        if not volume.get("IsAnonymous") or any(swarm.users(volume["Name"])):
            continue
        for task, task_id in volume.get("Tasks", {}).items():
            service, _, slot = task.rpartition(".")
            if service in swarm.services:
                yield TaskVolume(
                    service=service,
                    slot=int(slot) if slot.isdecimal() else 0,
                    task_id=task_id,
                    node_id=volume["NodeID"],
                    volume=volume["Name"],
                    path=volume.get("Target", ""),
                    is_running=volume["State"] == "in use",
                )


def plan_adoptions(specs: StackSpecs, swarm: Swarm, chosen: Collection[str]) -> list[Adoption]:
    """Return an adoption for each anonymous volume of the `chosen` services.

    `specs` have the new mounts.  If the named volume exists already, its files are kept.  In that
    case a rollback has created the anonymous volume, which started empty.
    """
    services = specs.services
    adoptions: dict[tuple[str, str], Adoption] = {}
    for old in list_task_volumes(swarm):
        if not old.path or (spec := services.get(old.service)) is None:
            continue
        name = expand_slot(make_source(specs.stack, spec, old.path), old.slot)
        current_nodes = {
            copy["NodeID"] for copy in swarm.copies(name) if copy["State"] != "old copy"
        }
        has_data_elsewhere = is_sticky(spec["Labels"]) and bool(current_nodes - {old.node_id})
        is_set_aside = has_data_elsewhere or old.path not in find_kept(specs.stack, spec)
        # With `volumes_from`, several services share a volume.  An adoption that keeps it mounted wins.
        if (key := (old.node_id, old.volume)) not in adoptions or not is_set_aside:
            adoptions[key] = Adoption(old, name, is_set_aside)
    return sorted(adoption for adoption in adoptions.values() if adoption.old.service in chosen)


def assume_adopted(swarm: Swarm, adoptions: Sequence[Adoption]) -> Swarm:
    """Return the swarm as it will be after these adoptions."""
    assumptions = [
        Assumption(node_id=old.node_id, adopted=(name,))
        for old, name, is_set_aside in adoptions
        if not is_set_aside
    ]
    return swarm.assume(assumptions) if assumptions else swarm


def describe_adoption(stack: str, swarm: Swarm, adoption: Adoption) -> str:
    """Return the plan's line on an adoption."""
    old, name, is_set_aside = adoption
    service = old.service.removeprefix(f"{stack}_")
    node = swarm.names({old.node_id})
    what = f"the anonymous volume of {service} at {old.path} on {node}"
    if is_set_aside:
        return Risk(f"if its task is replaced, {what} is set aside as {name}-before-TIME")
    if any(copy["NodeID"] == old.node_id for copy in swarm.copies(name)):
        return Risk(
            f"{what} is set aside as {name}-before-TIME, unless {name} is empty and takes its files"
        )
    return f"{what} becomes {name}, with its files; this replaces the task"


def describe_empty_volumes(
    specs: StackSpecs, swarm: Swarm, groups: Sequence[Group], filled: Collection[str]
) -> Iterator[str]:
    """Yield a line for each mount of a local volume that does not exist yet, and will start empty.

    `filled` names the volumes that the deployment fills with existing data, which get no line.
    The brief plan lists a volume that new services share only once, by its first mount.
    """
    services = specs.services
    listed = set()
    homes = {name: group.node_id for group in groups for name in group.services}
    for service, spec in services.items():
        slots = range(1, _count_replicas(spec) + 1)
        for volume in volumes(spec):
            has_own_line = volume.name.startswith(f"{specs.stack}_{DATA_DIRECTORY}")
            if not (volume.keeps_data and volume.is_local) or volume.device or has_own_line:
                continue
            names = dict.fromkeys(expand_slot(volume.name, slot) for slot in slots)
            if missing := [
                name
                for name in names
                if "{{" not in name and name not in filled
                if _is_missing(swarm, name, homes.get(service, ""))
            ]:
                short_name = service.removeprefix(f"{specs.stack}_")
                more = f" and {len(missing) - 1} more" if len(missing) > 1 else ""
                if removed_from := swarm.names(_find_removed(swarm, missing[0])):
                    yield Risk(
                        f"{short_name} will wait for its data: volume {missing[0]} was removed from {removed_from}"
                    )
                else:
                    line = (
                        f"{short_name} starts empty at {volume.target} (volume {missing[0]}{more})"
                    )
                    if service in swarm.services:
                        yield line
                    elif missing[0] in listed:
                        yield Remark(line)
                    else:
                        yield Remark(line, "starts empty", f"{volume.target} of {short_name}")
                    listed.add(missing[0])


def find_namesakes(specs: StackSpecs, swarm: Swarm) -> dict[str, list[Volume]]:
    """Return the other stacks that have a counterpart of each volume of a new project, with those.

    A project is named after its folder, so after a rename it is new, and its volumes are too.
    """
    if swarm.services:
        return {}
    prefix = f"{specs.stack}_"
    mounted = (volume for spec in specs.services.values() for volume in volumes(spec))
    names = {volume.name for volume in mounted if volume.keeps_data and volume.is_local}
    volume_keys = {name.removeprefix(prefix) for name in names if name.startswith(prefix)}
    if any(swarm.copies(prefix + key) for key in volume_keys):
        return {}
    counterparts: dict[str, list[Volume]] = {}
    for copy in sorted(swarm.volumes()["Volumes"], key=lambda copy: copy["Name"]):
        stack = copy.get("Stack")
        key = copy["Name"].removeprefix(f"{stack}_")
        if stack and key in volume_keys and copy["State"] != "old copy":
            counterparts.setdefault(stack, []).append(copy)
    return {
        stack: copies
        for stack, copies in counterparts.items()
        if len({copy["Name"] for copy in copies}) == len(volume_keys)
    }


def describe_former_name(specs: StackSpecs, swarm: Swarm) -> Iterator[str]:
    """Yield a line if a new project has the same volumes as another project that is down."""
    for stack, copies in find_namesakes(specs, swarm).items():
        if any(copy["State"] != "orphan" for copy in copies):
            continue
        removal = NextStep(
            f"return to it, if {specs.stack} is that project in a renamed folder",
            ("swarmd", "down", "-p", specs.stack),
            "all volumes stay",
            then=(
                NextStep(f"add `name: {stack}` to the top of the file"),
                NextStep("deploy it again", ("swarmd", "up")),
            ),
        )
        yield str(Advice(f"{copies[0]['Name']} still has the data of {stack}", [removal]))


def _find_removed(swarm: Swarm, name: str) -> set[str]:
    """Return the nodes from which a volume was removed, given that no node has listed it.

    These are the nodes that answered, although the swarm's records say that they have the volume's
    current copy.
    """
    stamped = (Condition.STAMPED, Condition.CLAIMED, Condition.MISSING)
    silent = {node["NodeID"] for node in swarm.volumes()["Missing"]}
    return {key for key, state in swarm.find_current(name).items() if state in stamped} - silent


def _count_replicas(spec: api.ServiceSpec) -> int:
    replicas = spec["Mode"].get("Replicated", {}).get("Replicas")
    return 1 if replicas is None else replicas


def _is_missing(swarm: Swarm, name: str, home: str) -> bool:
    """Return whether a task would find no such volume.  If its home is silent, it waits instead."""
    nodes = {copy["NodeID"] for copy in swarm.copies(name)}
    silent = {node["NodeID"] for node in swarm.volumes()["Missing"]}
    if home:
        return home not in nodes | silent
    if nodes:
        return False
    may_be_on_silent_node = bool(silent) and _is_mounted(swarm, name)
    return not may_be_on_silent_node


def _is_mounted(swarm: Swarm, name: str) -> bool:
    return any(
        expand_slot(volume.name, slot) == name
        for spec in swarm.services.values()
        for volume in volumes(spec)
        for slot in range(1, _count_replicas(spec) + 1)
    )
