"""Finds out which volumes a project's images declare, and keeps them as Compose does.

An image's `VOLUME` gives each task a new anonymous volume, whereas Compose reuses the old one.  So
the plan mounts a named volume at that path, and *adopts* an existing anonymous volume by giving it
that name.  *Undeclared data* is data that a known image, such as Redis, keeps without a `VOLUME`.

An image may be built or pulled only after the plan is shown.  So `up` plans twice, both times
before anything changes.  If an image stays unknown, the deployed tasks show which volumes it has.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace

from swarmd import compose
from swarmd.compose import api
from swarmd.compose.convert import IMAGE_LABEL
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.notes import Remark, Risk, indent
from swarmd.compose.project import adoption
from swarmd.compose.project.data import Swarm, groups
from swarmd.compose.project.image_volumes import (
    Paths,
    add_mounts,
    find_kept,
    make_source,
    plan_names,
)
from swarmd.deploy import answers
from swarmd.deploy.messages import Messages
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.planner.facts import Facts
from swarmd.deploy.planner.tasks import TaskPlan
from swarmd.errors import ErrorCode, PreconditionError
from swarmd.lib.printable import one_line
from swarmd.model.deployment.project import COMPOSE, read_adopted_paths
from swarmd.model.features import LEVEL_0_7
from swarmd.model.names import BUILT, is_image, tagged_image
from swarmd.model.settings import is_sticky
from swarmd.model.storage.moved_volumes import FormerVolume, decide_fates
from swarmd.model.storage.operation import INCOMING_INFIX, KEPT_SUFFIX
from swarmd.model.storage.undeclared import UNDECLARED_DATA, has_undeclared_data
from swarmd.model.storage.unnamed_volumes import is_overlapping_replica, list_mounted_paths
from swarmd.model.storage.volumes import (
    SHARED_HOME,
    TWO_WRITERS,
    UNNAMED,
    clean_paths,
    expand_slot,
    home_slot,
)


def look_up_volumes(
    facts: Facts, stack: str, loaded: compose.Loaded, swarm: Swarm
) -> dict[str, tuple[str, ...]]:
    """Return the paths that each service's image declares, by its short name.  Nothing is pulled.

    A service is left out if its image is built, or if none of its nodes has the image.
    """
    paths = {}
    for short_name, service in loaded.model["services"].items():
        name = name_in(stack, short_name)
        image = service.get("image", "")
        if former := swarm.former.get(name):
            paths[short_name] = tuple(find_kept(stack, former))
            continue
        spec = swarm.services.get(name)
        if spec and spec["Labels"].get(IMAGE_LABEL) == image:
            image = spec["TaskTemplate"]["ContainerSpec"]["Image"]
        image = tagged_image(image)
        if not is_image(image) or image.startswith((BUILT, "sha256:")):
            continue
        if (declared := facts.find_declared_volumes(stack, name, image)) is not None:
            paths[short_name] = tuple(declared)
    return paths


def read_built_volumes(loaded: compose.Loaded, built: Mapping[str, answers.Image]) -> Paths:
    """Return what `look_up_volumes` does, for the services whose image is among the `built` ones."""
    return {
        name: clean_paths((image.get("Config") or {}).get("Volumes") or ())
        for name, service in loaded.model["services"].items()
        if (image := built.get(service.get("image", "")))
    }


def _has_undeclared_data(spec: api.ServiceSpec) -> bool:
    """Return whether a service keeps data at a path that its image does not declare, as Redis may."""
    container = spec["TaskTemplate"]["ContainerSpec"]
    command = container.get("Command") or ()
    args = container.get("Args") or ()
    image = spec["Labels"].get(IMAGE_LABEL, "")
    return not container.get("ReadOnly") and has_undeclared_data(image, command, args)


def _lacks_data_mount(spec: api.ServiceSpec) -> bool:
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
    has_mount = any(mount["Target"].rstrip("/") == UNDECLARED_DATA for mount in mounts)
    return spec["Labels"].get(COMPOSE) == "yes" and not has_mount


class VolumePlanner:
    """Adds the anonymous volumes to the plan of a project's data.  An instance is never modified.

    Attributes:
        plan: the given plan, with the mounts and homes that are known so far.
    """

    def __init__(
        self,
        facts: Facts,
        plan: DataPlan,
        tasks: TaskPlan,
        declared: Paths,
        *,
        is_take_over: bool = False,
    ) -> None:
        """Plan with the images' `declared` paths, by short service name.  Raises SwarmError."""
        self.facts = facts
        self._base_plan = plan
        self._tasks = tasks
        self._is_take_over = is_take_over
        self._stack = plan.stack
        self._swarm = plan.swarm
        self._selected_services = {
            name_in(plan.stack, name) for name in plan.files.loaded.model["services"]
        }
        self._anonymous_volumes = list(adoption.list_task_volumes(plan.swarm))
        self._declared_by_short_name = declared
        self._declared = {name_in(self._stack, name): paths for name, paths in declared.items()}
        #: the deployed specs, and the last ones of the services that `down` has left volumes of
        self._earlier_specs = {**self._find_removed_specs(), **self._swarm.services}
        self._plan_volumes()

    def _find_removed_specs(self) -> Mapping[str, api.ServiceSpec]:
        names = self._selected_services - self._swarm.services.keys()
        prefix = f"{self._stack}_{UNNAMED}"
        if not names or self._is_take_over:
            return {}
        volumes = self._swarm.volumes()["Volumes"]
        existing = {volume["Name"] for volume in volumes if volume["Name"].startswith(prefix)}
        has_left_anonymous = any(
            volume.get("IsAnonymous") and volume.get("IsKept") and not volume["UsedBy"]
            for volume in volumes
        )
        if not (existing or has_left_anonymous):
            return {}
        return {
            name: spec
            for name, spec in self.facts.find_last_specs(self._stack, names).items()
            if (has_left_anonymous and is_overlapping_replica(spec))
            or any(
                expand_slot(kept, 1) in existing for kept in find_kept(self._stack, spec).values()
            )
        }

    def _plan_volumes(self) -> None:
        whole = self._base_plan.whole or self._base_plan.specs(self._base_plan.files.loaded)
        self._with_undeclared_data = {
            name for name, spec in whole.services.items() if _has_undeclared_data(spec)
        }
        paths = {name: self._find_paths(name, spec) for name, spec in whole.services.items()}
        progress = self._tasks.progress
        completed = {name for name in progress if progress[name]["Text"].startswith("completed")}
        naming = plan_names(
            whole,
            paths,
            self._earlier_specs,
            completed - set(self._tasks.stopped),
            self._list_bindable(whole),
        )
        self._warnings = naming.warnings
        self._left_to_leader = naming.left_to_leader
        # An anonymous volume cannot be adopted for a service that is not being deployed.  Such a
        # service keeps only the mounts that it already has.
        kept = {}
        for name, wanted_paths in naming.kept.items():
            can_adopt = name in self._selected_services
            if kept_paths := [
                path for path in wanted_paths if can_adopt or path in self._find_kept_mounts(name)
            ]:
                kept[name] = kept_paths
        self._check_moved_volumes(whole, kept)
        whole = add_mounts(whole, kept)
        possible_adoptions = adoption.plan_adoptions(whole, self._swarm, self._selected_services)
        self._adoptions = [
            item for item in possible_adoptions if self._must_preserve(item.old.service, whole)
        ]
        self._swarm_after_adoptions = adoption.assume_adopted(self._swarm, self._adoptions)
        self.plan = replace(self._base_plan, adopted=self._find_adopted(kept))
        if kept or self._adoptions:
            self.plan = replace(
                self.plan,
                kept=kept,
                groups=groups(whole, self._swarm_after_adoptions, self._selected_services),
            )
        self._specs = self.plan.specs(self.plan.files.loaded)
        self._services = self._specs.services
        self._check_silent_nodes()
        self._plan_homes()

    def _check_moved_volumes(self, specs: compose.StackSpecs, kept: Paths) -> None:
        """Raise PreconditionError if a service would leave a volume, and get an empty one instead."""
        for name in sorted(self._selected_services & kept.keys() & self._earlier_specs.keys()):
            spec = specs.services[name]
            earlier = self._earlier_specs[name]
            volumes = find_kept(self._stack, earlier)
            mounted = list_mounted_paths(spec)
            empty_paths = [
                path
                for path in sorted(set(kept[name]) - mounted - volumes.keys())
                if not self._swarm.copies(expand_slot(make_source(self._stack, spec, path), 1))
            ]
            short_name = self._format_names([name])
            # The nested volumes are among the kept ones by now.
            fates = decide_fates(
                [FormerVolume(expand_slot(volumes[path], 1), path) for path in sorted(volumes)],
                expected_paths={*mounted, *kept[name]},
                empty_paths=empty_paths,
            )
            if fates.refusal:
                raise PreconditionError(f"{short_name} cannot start: {fates.refusal}")
            if empty_paths and name not in self._swarm.services and is_overlapping_replica(earlier):
                raise PreconditionError(
                    f"{short_name} would start without its anonymous volume at {empty_paths[0]}: run "
                    "`swarmd up` once with its former `order` and canary, and change those afterwards"
                )

    def _list_nested_paths(self, name: str, spec: api.ServiceSpec) -> Collection[str]:
        """Return the service's named paths inside a mount at which its image now has a `VOLUME`."""
        earlier = self._earlier_specs.get(name)
        if earlier is None:
            return ()
        mounted = list_mounted_paths(spec)
        still_mounted = mounted & list_mounted_paths(earlier)
        volumes = [
            FormerVolume(expand_slot(source, 1), path, still_mounted)
            for path, source in find_kept(self._stack, earlier).items()
            if path not in mounted and self._swarm.copies(expand_slot(source, 1))
        ]
        return decide_fates(volumes, declared_paths=self._declared.get(name, ())).kept_paths

    def _list_bindable(self, specs: compose.StackSpecs) -> set[str]:
        """Return the services whose anonymous volumes the leader is able to keep.

        It knows neither undeclared data, nor the volumes of Compose's containers.
        """
        versions = self._swarm.versions()
        levels = (versions, *versions.get("Nodes", {}).values())
        if self._is_take_over or any(level.get("FeatureLevel", 0) < LEVEL_0_7 for level in levels):
            return set()
        return specs.services.keys() - self._with_undeclared_data

    def _find_adopted(self, kept: Paths) -> Paths:
        deployed = self._swarm.services
        adopted = {name: read_adopted_paths(spec["Labels"]) for name, spec in deployed.items()}
        for item in self._adoptions:
            if not item.is_set_aside:
                adopted[item.old.service].add(item.old.path)
        for name in self._list_emptied_services(kept):
            adopted[name].add(UNDECLARED_DATA)
        return adopted

    def _list_emptied_services(self, kept: Paths) -> set[str]:
        """Return the deployed services whose undeclared data gets its first volume."""
        return {
            name
            for name, spec in self._swarm.services.items()
            if _has_undeclared_data(spec)
            and _lacks_data_mount(spec)
            and UNDECLARED_DATA in kept.get(name, ())
        }

    def _find_paths(self, name: str, spec: api.ServiceSpec) -> Collection[str]:
        """Return the volume paths of the service's image or, if that is unknown, of its deployment."""
        running_paths = (
            old.path for old in self._anonymous_volumes if old.service == name and old.path
        )
        deployed_paths = {*self._find_kept_mounts(name), *running_paths}
        paths = {*self._declared.get(name, deployed_paths), *self._list_nested_paths(name, spec)}
        deployed_image = self._swarm.services.get(name, {}).get("Labels", {}).get(IMAGE_LABEL)
        # Adding the mount replaces the task, whose container has the only copy of the data.  So it
        # is added only if the image changes anyway, or if the path is a volume already.
        may_mount = UNDECLARED_DATA in deployed_paths or deployed_image != spec["Labels"].get(
            IMAGE_LABEL
        )
        is_kept = (name in self._with_undeclared_data and may_mount) or self._has_data_volume(
            name, spec
        )
        return {*paths, UNDECLARED_DATA} if is_kept else paths

    def _has_data_volume(self, name: str, spec: api.ServiceSpec) -> bool:
        """Return whether a service has, or had before `down`, a volume for undeclared data.

        Undeclared data is recognized only by the image's name and the command.  The volume must
        stay mounted even if one of the two has changed since.
        """
        if name in self._swarm.services:
            return UNDECLARED_DATA in self._find_kept_mounts(name)
        volume = expand_slot(make_source(self._stack, spec, UNDECLARED_DATA), 1)
        prefix = f"{self._stack}_"
        has_home = self._swarm.places.find_homes_of_services(lambda other: other.startswith(prefix))
        return bool(has_home and (self._swarm.find_current(volume) or self._swarm.copies(volume)))

    def _find_kept_mounts(self, name: str) -> Mapping[str, str]:
        spec = self._swarm.services.get(name)
        return find_kept(self._stack, spec) if spec else {}

    def _must_preserve(self, name: str, specs: compose.StackSpecs) -> bool:
        """Return whether the service's anonymous volumes must be kept.

        They need not be kept if an earlier plan has already warned that each task starts empty, or if
        the leader keeps them.
        """
        if specs.services[name]["Labels"].get(COMPOSE) == "no" or name in self._left_to_leader:
            return False
        return name not in self._warnings or COMPOSE not in self._swarm.services[name]["Labels"]

    def _check_silent_nodes(self) -> None:
        """Raise PreconditionError if a node that did not answer may have volumes to adopt."""
        for name in sorted(self._selected_services & self._swarm.services.keys()):
            is_new = COMPOSE not in self._swarm.services[name]["Labels"]
            new_paths = set(self.plan.kept.get(name, ())) - self._find_kept_mounts(name).keys()
            may_adopt = new_paths or (is_new and name not in self._declared)
            if may_adopt and self._swarm.volumes()["Missing"]:
                nodes = [task.get("NodeID", "") for task in self.facts.list_tasks(name, "running")]
                if silence := self._swarm.advise_on_silence(
                    f"an anonymous volume of {name}", nodes
                ):
                    raise PreconditionError().with_advice(silence).with_code(ErrorCode.UNAVAILABLE)

    def _plan_homes(self) -> None:
        """Choose the node (the home) of each replica that adopts a volume.

        If the replica runs and has no home yet, its entry is "".  The leader then makes the running
        task's node the home, so the caller need not label that node.
        """
        homes = {}
        for old, _, is_set_aside in self._adoptions:
            labels = self._services[old.service]["Labels"]
            if is_sticky(labels) and not is_set_aside:
                slot = home_slot(labels, old.service, old.slot)
                has_home = self._swarm.places.find_homes(*slot)
                if old.is_running and not has_home:
                    homes[slot] = ""
                elif SHARED_HOME not in labels:
                    homes[slot] = old.node_id
        self.plan = replace(self.plan, homes=homes)

    @property
    def adopters(self) -> set[str]:
        """The services whose next tasks mount what is in anonymous volumes now."""
        return {item.old.service for item in self._adoptions if not item.is_set_aside}

    @property
    def unknown(self) -> set[str]:
        """The selected services whose images could not be inspected yet."""
        return self._selected_services - self._declared.keys()

    def lines(self, filled: Collection[str] = ()) -> list[str]:
        """Return the plan's lines.  The volumes in `filled` get data before tasks start."""
        return [*self._describe(filled), *self._describe_unknown()]

    def warnings(self) -> list[str]:
        """Return the plan's warnings."""
        texts = [text for name, text in self._warnings.items() if name in self._selected_services]
        emptied = self._list_emptied_services(self.plan.kept) & self._selected_services
        emptied -= self.adopters
        if names := self._format_names(emptied):
            texts.append(
                f"This restart is the last to empty {UNDECLARED_DATA} of {names}, which had no volume"
            )
        if names := self._format_names(self.adopters | emptied):
            texts.append(
                f"Earlier versions of {names} do not mount the new volumes, and would start empty: "
                "so no rollback leads back to them"
            )
        return texts

    def _format_names(self, names: Collection[str]) -> str:
        return ", ".join(sorted(name.removeprefix(f"{self._stack}_") for name in names))

    def _describe(self, filled: Collection[str], *, is_late: bool = False) -> Iterator[str]:
        for name, spec in self._services.items():
            short_name = self._format_names([name])
            deployed = self._find_kept_mounts(name)
            if paths := ", ".join(self.plan.kept.get(name, ())):
                if not is_sticky(spec["Labels"]):
                    yield f"{short_name} keeps {paths} in a volume of each node"
                elif SHARED_HOME not in spec["Labels"]:
                    yield f"each replica of {short_name} stays on its node, with its own {paths}"
            if paths := ", ".join(self._left_to_leader.get(name, ())):
                yield Remark(
                    f"once {short_name} has written to {paths}, it keeps that data on its node, and "
                    f"is updated stop-first, unless it has the label {TWO_WRITERS}=yes"
                )
            if (
                name in self._with_undeclared_data
                and name not in self._warnings
                and _lacks_data_mount(spec)
            ):
                yield Risk(
                    f"{short_name} has no volume, so each restart empties it: if its data counts, "
                    f"save that, and mount a named volume at {UNDECLARED_DATA}"
                )
            for target in sorted(deployed.keys() - find_kept(self._stack, spec).keys()):
                volume = expand_slot(deployed[target], 1)
                # `describe_unmounted` has already warned of this volume, so a remark suffices.  But
                # if the change was found only after the image was pulled, this line is the warning.
                line_type = Risk if is_late else Remark
                yield line_type(
                    f"{short_name} no longer mounts {volume} at {target}; the volume stays"
                )
        for item in self._adoptions:
            yield adoption.describe_adoption(self._stack, self._swarm, item)
        if not filled:
            yield from adoption.describe_former_name(self._specs, self._swarm_after_adoptions)
        yield from adoption.describe_empty_volumes(
            self._specs, self._swarm_after_adoptions, self.plan.groups, filled
        )

    def _describe_unknown(self) -> Iterator[str]:
        if names := self._format_names(
            [
                name
                for name in self.unknown
                if self._services[name]["Labels"].get(COMPOSE) == "yes"
                if self._services[name]["Labels"][IMAGE_LABEL]
                != self._swarm.services.get(name, {}).get("Labels", {}).get(IMAGE_LABEL)
            ]
        ):
            yield Remark(
                f"not pulled or built yet: {names}. A new VOLUME of an image starts empty, and is kept"
            )

    def plan_again(
        self, declared: Paths, messages: Messages, filled: Collection[str] = ()
    ) -> VolumePlanner:
        """Return a new plan that also knows these images, and show what it adds to this one."""
        new_planner = VolumePlanner(
            self.facts,
            self._base_plan,
            self._tasks,
            {**self._declared_by_short_name, **declared},
            is_take_over=self._is_take_over,
        )
        new_planner._check_unknown_images()
        shown_lines = {*self.warnings(), *self.plan.lines(), *self.lines(filled)}
        lines = [
            *map(Risk, new_planner.warnings()),
            *new_planner.plan.lines(),
            *new_planner._describe(filled, is_late=True),
        ]
        for line in lines:
            if line in shown_lines:
                continue
            if isinstance(line, Risk):
                messages.warn(one_line(str(line)))
            else:
                messages.progress(indent(line))
        return new_planner

    def _check_unknown_images(self) -> None:
        """Raise PreconditionError if a service would lack a volume because its image is unknown.

        After `down`, only a service's image tells where its volumes belong.
        """
        sources = (find_kept(self._stack, spec).values() for spec in self._services.values())
        mounted = {expand_slot(source, 1) for names in sources for source in names}
        for name in sorted(self.unknown - self._swarm.services.keys()):
            if self._services[name]["Labels"].get(COMPOSE) != "yes":
                continue
            short_name = self._format_names([name])
            # Match the names of the first replica's anonymous volumes.  The second alternative
            # matches the name for a mount path with unusual characters.
            prefix = re.escape(f"{self._stack}_{UNNAMED}{short_name}")
            first_slot = re.compile(rf"{prefix}((\.[\w-]+)+|-.*\.\.[0-9a-f]{{6,}})")
            existing = (volume["Name"] for volume in self._swarm.volumes()["Volumes"])
            service_volumes = {volume for volume in existing if first_slot.fullmatch(volume)}
            copies = {v for v in service_volumes if KEPT_SUFFIX.search(v) or INCOMING_INFIX in v}
            if unmounted := service_volumes - mounted - copies:
                raise PreconditionError(
                    f"{short_name} would start without volume {min(unmounted)}, because no node could read "
                    "its image: run `swarmd up` again when its node can pull that, or list the "
                    "volume's path under the service's `volumes`"
                )

    def select_adoptions(
        self, forecast: Callable[[], answers.Outcome] | None
    ) -> Iterator[adoption.Adoption]:
        """Yield the adoptions to carry out.

        Some adoptions only set a volume aside: they name it, but no task mounts it.  If there is a
        `forecast` (the outcome of a dry run), these are skipped unless the task is replaced.
        """
        for item in self._adoptions:
            if (
                item.is_set_aside
                and forecast
                and item.old.service not in _find_replaced(forecast())
            ):
                continue
            yield item


def _find_replaced(outcome: answers.Outcome) -> set[str]:
    """Return the services that get new tasks, or lose some."""
    return {diff["Name"] for diff in outcome["Differences"] if diff["Tasks"] or diff["Waiting"]}
