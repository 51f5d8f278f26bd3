"""Runs the planner's modules in order, and returns all that they have decided for a request.

A *one-off* is the task that `swarmd run` starts.  A *take-over* replaces a project's containers of
Docker Compose, and keeps their data.  A service's *home* is the node that has its volumes.  An
*orphan* is a deployed service that the Compose files no longer define.
"""

import copy
import functools
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from typing import Self

from swarmd import compose
from swarmd.compose import api
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.fixed_options import check_volume_options
from swarmd.compose.format.notyet import refuse_not_yet
from swarmd.compose.notes import Remark, Risk, Severity, merge_notes
from swarmd.compose.project.backups import describe_backup_stops
from swarmd.compose.project.binds import Binds
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.departures import describe_departures
from swarmd.compose.project.hosts import warn_of_host_use
from swarmd.compose.project.image_volumes import Paths
from swarmd.compose.project.inheritance import inherit
from swarmd.compose.project.mounts import EMPTY_MOUNT
from swarmd.compose.project.reservations import fit_reservations
from swarmd.compose.project.risks import (
    describe_unmounted,
    describe_unprotected,
)
from swarmd.compose.project.shared_networks import SharedNetworks, plan_shared_networks
from swarmd.compose.project.tasks import check_data_nodes, choose_proxy_node
from swarmd.compose.project.trees import find_roots
from swarmd.compose.project.versions import name_checkout
from swarmd.compose.reading.interpolate import UNSET_NOTE
from swarmd.compose.selection import chosen, only
from swarmd.compose.unset_variables import check_unset_in_configs, check_unset_variables
from swarmd.deploy.login_headers import select_login
from swarmd.deploy.messages import SILENT, Messages, record_warnings
from swarmd.deploy.planner._binds import plan_binds
from swarmd.deploy.planner._builds import prefer_pulls, skip_builds
from swarmd.deploy.planner._installations import check_installations, find_origin
from swarmd.deploy.planner._writers import check_writers
from swarmd.deploy.planner.data import DataPlan, plan_data, unbuilt
from swarmd.deploy.planner.facts import Facts
from swarmd.deploy.planner.folder_plans import advise_read_only
from swarmd.deploy.planner.folders import FolderPlanner
from swarmd.deploy.planner.generated import check_generated
from swarmd.deploy.planner.image_volumes import VolumePlanner, look_up_volumes
from swarmd.deploy.planner.images import ImagePlanner, read_policies
from swarmd.deploy.planner.rollout import Rollout, plan_rollout
from swarmd.deploy.planner.take_over import TakeOver, find_former_specs
from swarmd.deploy.planner.tasks import TaskPlan, plan_tasks
from swarmd.deploy.project import Project
from swarmd.deploy.request import Request
from swarmd.deploy.sources import DeployedProject
from swarmd.errors import PreconditionError
from swarmd.model.deployment.project import Source
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.names import NOT_BUILT, registry_of
from swarmd.model.settings import describe_kept_settings
from swarmd.model.storage.volumes import SHARED_HOME


@dataclass(frozen=True, kw_only=True)
class Plan:
    """All that was decided for a request.  Showing a plan or carrying it out never modifies it."""

    project: Project
    request: Request
    #: the Compose files, for the stack's history
    files: list[dict[str, str]]
    tasks: TaskPlan
    data: DataPlan
    folders: FolderPlanner
    rollout: Rollout
    #: the specs to deploy, with placeholders for the images that are yet to be built
    specs: compose.StackSpecs
    #: The plan for the volumes that images declare.  It is None for a one-off, which gets new
    #: anonymous volumes, as in Compose.
    volumes: VolumePlanner | None = None
    take_over: TakeOver | None = None
    deployed: DeployedProject = field(default_factory=DeployedProject)
    #: the last specs of the services that are new, but were deployed before a `down`
    former_specs: Mapping[str, api.ServiceSpec] = field(default_factory=dict)
    #: the networks that the project shares with other projects
    shared: SharedNetworks | None = None
    #: the warnings that were given while the plan was made
    warnings: Sequence[str] = field(default_factory=list)
    binds: Binds = field(default_factory=Binds)
    #: the Compose files as they were loaded, before the planner rewrote them
    loaded: compose.Loaded | None = None

    @property
    def needs_build(self) -> bool:
        """Whether images are built.  A one-off takes the deployed build if there is one."""
        if self.request.is_one_off and not self.request.build:
            return self.data.has_builds and any(NOT_BUILT in name for name in self._list_images())
        return self.data.has_builds

    def plan_again(self, loaded: compose.Loaded, declared: Paths, messages: Messages) -> Self:
        """Return the plan for the built and pulled images, and show what that adds.  Raises SwarmError.

        `loaded` names the built images, and `declared` has the `VOLUME` paths of the new images.
        The Compose files, the folders and all other facts stay as the user has seen them.
        """
        volumes = self.volumes and self.volumes.plan_again(declared, messages, self._list_filled())
        data = volumes.plan if volumes else self.data
        specs = self.rollout.guard(data.specs(loaded))
        if data.kept != self.data.kept:
            check_data_nodes(specs.services, data.groups, data.swarm)
        if take_over := copy.copy(self.take_over):
            specs = take_over.complete(specs)
        return replace(self, data=data, volumes=volumes, specs=specs, take_over=take_over)

    def _list_filled(self) -> set[str]:
        """Return the volumes into which a take-over copies the data of Docker Compose."""
        return self.take_over.filled if self.take_over else set()

    def list_kept_warnings(self) -> list[str]:
        """Return the warnings to store with the revision.

        Warnings about the images' volumes are only shown, not stored.  Notes without a remedy are
        normally just lines of the plan, but are stored because nobody may have seen those lines.
        """
        only_shown = self.volumes.warnings() if self.volumes else ()
        warnings = (text for text in self.list_warnings() if text not in only_shown)
        notes = (note.describe() for note in self._list_notes() if not note.has_remedy)
        return [*warnings, *notes, *self.warnings]

    def keep_volume_warnings(self) -> Self:
        """Return a plan whose revision also keeps the warnings about images' volumes.

        This is for a caller that shows the plan to nobody.
        """
        if self.volumes is None:
            return self
        lines = self.volumes.lines(self._list_filled())
        risks = (str(line) for line in lines if isinstance(line, Risk))
        return replace(self, warnings=[*self.warnings, *self.volumes.warnings(), *risks])

    def list_warnings(self) -> Iterator[str]:
        """Yield warnings about what may not work as the user expects."""
        yield from self.data.warnings()
        yield from self.folders.list_warnings()
        if self.request.is_one_off:
            return
        yield from self.list_risks()
        yield from _describe_notes([note for note in self._list_notes() if note.has_remedy])
        is_followed = self.request.source is Source.BRANCH
        for line in self.data.files.lines:
            if is_followed and line.endswith(EMPTY_MOUNT):
                yield f"{line}: commit it, or make it a secret or a config"
        yield from self.tasks.warnings(self.specs)
        yield from warn_of_host_use(self.specs.services, self.data.groups, self.data.swarm)
        if self.shared:
            yield from self.shared.list_warnings(self.specs)
        if self.volumes:
            yield from self.volumes.warnings()
        if self.take_over:
            yield from self.take_over.list_warnings(self.specs)
        yield from self._describe_orphans()

    def _list_notes(self) -> list[compose.Note]:
        """Return the notes on the deployed services that the user has not seen yet, each once."""
        return merge_notes(
            note
            for note in self.data.files.loaded.notes
            if note.severity is not Severity.LEFT_OUT and note.text not in self.project.warnings
        )

    def _describe_orphans(self) -> Iterator[str]:
        """Yield warnings about the deployed services that the files lack.

        A service that was deployed from another folder may belong to another project of the same
        name, so it gets a separate warning.
        """
        orphans = self.data.swarm.services.keys() - {*self.specs.services, *self.specs.left_out}
        folder_by_service = self.deployed.folders
        foreign_orphans = (
            self.deployed.select_foreign(orphans, str(self.project.folder))
            & folder_by_service.keys()
        )
        if self.request.source is not Source.FILES:
            foreign_orphans = set()  # a branch or an app has no lasting folder
        for folder in sorted({folder_by_service[name] for name in foreign_orphans}):
            folder_services = sorted(
                name for name in folder_by_service if folder_by_service[name] == folder
            )
            lacking = ", ".join(name for name in folder_services if name in foreign_orphans)
            text = (
                f"The files do not have {lacking}, which {folder} has deployed under the same name"
            )
            if replaced := ", ".join(
                name for name in folder_services if name in self.specs.services
            ):
                text += f", and they replace its {replaced}"
            if self.request.remove_orphans:
                yield f"{text}. With --remove-orphans, {lacking} is removed"
            else:
                yield (
                    f"{text}. If that is another project, give this one its own `name`. Only if "
                    f"it is the same, add --remove-orphans to remove {lacking}"
                )
        own_orphans = ", ".join(sorted(orphans - foreign_orphans))
        if own_orphans and not self.request.remove_orphans:
            instruction = (
                "follow the branch again with" if self.request.source is Source.BRANCH else "add"
            )
            yield f"The files no longer have {own_orphans}: {instruction} --remove-orphans to remove that"

    def list_risks(self) -> Iterator[str]:
        """Yield warnings about data that is left behind, and about protections that are lost.

        The leader adds further warnings in its dry run.
        """
        specs_before = self.data.swarm.services
        names_in_files = {*self.specs.services, *self.specs.left_out}
        is_pruned = self.request.remove_orphans
        removed = {
            name: spec
            for name, spec in specs_before.items()
            if is_pruned and name not in names_in_files
        }
        specs_after = {name: spec for name, spec in specs_before.items() if name not in removed}
        specs_after |= self.specs.services
        yield from self.binds.warnings
        former_volumes = [item.former_volume for item in self.folders.items]
        yield from describe_unmounted(specs_before, specs_after.values(), former_volumes)
        orphans = {name: spec for name, spec in specs_after.items() if name not in names_in_files}
        added = {name: spec for name, spec in specs_after.items() if name not in specs_before}
        heirs = [name for name, spec in added.items() if spec["Labels"].get(SHARED_HOME) == name]
        yield from describe_unprotected({**self.former_specs, **removed}, specs_after, heirs)
        yield from describe_unprotected(orphans, added)

    def describe(self) -> Iterator[str]:
        """Yield the plan as lines for the user."""
        return map(str, self.list_lines())

    def list_lines(self) -> Iterator[str]:
        """Yield the lines of the plan.

        Some lines are a `Risk` or a `Remark`, which msgspec cannot encode.  `describe` yields plain
        strings instead.
        """
        notes = self.data.files.loaded.notes
        yield from (Remark(str(note)) for note in notes if note.severity is Severity.LEFT_OUT)
        if self.take_over:
            yield from self.take_over.describe()
        if self.shared:
            yield from self.shared.describe()
        yield from self.folders.describe()
        yield from advise_read_only(
            self.folders.items,
            self.data.files.uploadable,
            self.specs.services.values(),
            self.data.groups,
        )
        yield from self.binds.describe()
        yield from self.data.lines()
        if self.volumes:
            yield from self.volumes.lines(self._list_filled())
        yield from (note.to_line() for note in self._list_notes() if not note.has_remedy)
        yield from self.tasks.lines(self.specs)
        yield from describe_backup_stops(self.specs, self._list_untouched())
        yield from self._describe_kept_settings()
        yield from self.rollout.lines
        images_with_login = (
            spec["TaskTemplate"]["ContainerSpec"]["Image"]
            for spec in self.specs.services.values()
            if select_login(self.request.logins, spec)
        )
        for registry in sorted(set(map(registry_of, images_with_login))):
            yield f"your login for {registry} is stored in the swarm, unless --with-registry-auth=false"
        yield from describe_departures(
            self.data.files.loaded, self.project.name, self.specs.services, self.data.swarm.services
        )

    def _describe_kept_settings(self) -> Iterator[str]:
        for name, labels in sorted(self.deployed.manual_settings.items()):
            spec = self.specs.services.get(name)
            if spec and (kept := [label for label in labels if label not in spec["Labels"]]):
                yield describe_kept_settings(name, kept)

    def list_lookups(self) -> Mapping[str, str]:
        """Return the image reference to resolve to a digest, by service.

        A one-off gets the reference of the service that it is made from.
        """
        if not self.request.is_one_off:
            return self.rollout.lookups
        image = self.rollout.lookups.get(name_in(self.project.name, self.request.names[0]))
        return dict.fromkeys(self.specs.services, image) if image else {}

    def _list_untouched(self) -> dict[str, api.ServiceSpec]:
        """Return the deployed services of the files that this deployment leaves as they are."""
        deployed = self.data.swarm.services
        return {name: deployed[name] for name in self.specs.left_out if name in deployed}

    def list_recreated(self) -> frozenset[str]:
        """Return the services that a new domain name or --force-recreate restarts."""
        selected = self.data.files.loaded.model["services"]
        forced = (name_in(self.project.name, name) for name in self.request.list_forced(selected))
        return frozenset((*forced, *self.tasks.list_renamed(self.specs)))

    def _list_images(self) -> list[str]:
        specs = self.specs.services.values()
        return [spec["TaskTemplate"]["ContainerSpec"]["Image"] for spec in specs]


def _describe_notes(notes: Sequence[compose.Note]) -> Iterator[str]:
    """Yield a warning for each note.  Several unset variables share one."""
    unset = [note for note in notes if note.text.endswith(UNSET_NOTE)]
    if len(unset) > 1:
        names = ", ".join(sorted(note.text.removesuffix(UNSET_NOTE).split()[-1] for note in unset))
        yield (
            f"{len(unset)} variables are not set, and are empty strings. Set them in .env, or give "
            f"them defaults with :- (`swarmd config` shows their lines): {names}"
        )
        notes = [note for note in notes if not note.text.endswith(UNSET_NOTE)]
    yield from (note.describe() for note in notes)


def plan_project(
    facts: Facts,
    project: Project,
    request: Request,
    warn: Callable[[str], None],
    explain_refusal: Callable[[DataPlan], AbstractContextManager[object]] = nullcontext,
) -> Plan:
    """Decide all that `up` or `run` will do.  Raises SwarmError for what cannot work.

    `explain_refusal` takes the plan so far, and returns a context manager.  That context surrounds
    the queries that may be refused because the caller lacks a grant.
    """
    warnings: list[str] = []
    warn = record_warnings(SILENT._replace(warn=warn), warnings.append).warn
    as_read, files = _load(project, request)
    selected_names = chosen(as_read, request.names, with_dependencies=request.with_dependencies)
    # The deployed project is read before all other facts, because it has the plan's premises.
    deployed = request.deployed or facts.fetch_project(project.name)
    swarm = replace(
        facts.look_at(project.name, request.ignored_nodes),
        protection=deployed.protection,
        undone_images=deployed.undone_images,
        fetch_places=lambda: deployed.places,
    )
    if request.is_one_off:
        _drop_waits(as_read, selected_names)
    loaded, binds, take_over = _plan_take_over(facts, project.name, as_read, swarm, request, warn)
    if take_over:
        loaded = take_over.loaded
        swarm = take_over.swarm
    if request.no_build:
        loaded = skip_builds(loaded, project.name, swarm.services, selected_names)
    else:
        loaded = _prefer_pulls(facts, project.name, loaded, swarm, request)
    shared = _plan_networks(facts, project.name, loaded, swarm, take_over)
    loaded = shared.loaded
    node = _choose_node(facts, shared, binds, request)
    tasks = plan_tasks(
        facts, project.name, loaded, swarm, selected_names, scales=request.scales, node=node
    )
    loaded = unbuilt(project, binds.pin_services(tasks.loaded), swarm)
    if not take_over:
        is_published = functools.partial(_is_published, facts, request)
        swarm = replace(
            swarm, former=find_former_specs(facts, project.name, loaded, swarm, is_published)
        )
    loaded = inherit(loaded, project.name, swarm, take_over.origin if take_over else None)
    recreated = request.list_forced(selected_names)
    data = plan_data(project, loaded, swarm, selected_names, recreated)
    with explain_refusal(data):
        folders = FolderPlanner(
            facts,
            data,
            keep=request.keep_files,
            overwrite=request.overwrite_files,
            adopted=take_over.adopted if take_over else (),
            checkouts=_name_checkouts(take_over) if take_over else None,
        )
    data = folders.plan
    volumes = None
    if not request.is_one_off:
        declared_volumes = look_up_volumes(facts, project.name, data.files.loaded, swarm)
        declared_volumes |= take_over.anonymous_targets if take_over else {}
        volumes = VolumePlanner(
            facts, data, tasks, declared_volumes, is_take_over=take_over is not None
        )
        # A stopped server whose anonymous volumes are adopted loses no data when it starts again.
        # Its obstacle in `TaskPlan.stopped` therefore becomes "", which means none.
        stopped_adopters = dict.fromkeys(volumes.adopters & tasks.stopped.keys(), "")
        data = volumes.plan
        tasks = replace(tasks, stopped={**tasks.stopped, **stopped_adopters})
    data = _fit_reservations(data)
    specs = data.specs(data.files.loaded)
    if not request.is_one_off:
        check_unset_variables(as_read, specs, swarm.services)
        check_unset_in_configs(as_read, specs, facts.find_configs)
    _check_data(facts, data, binds, specs, warn)
    check_generated(
        facts, specs, warn, is_take_over=take_over is not None, supplied=request.supplied_secrets
    )
    with explain_refusal(data):
        rollout = plan_rollout(facts, data, specs, request.pull)
    return Plan(
        project=project,
        request=request,
        files=files,
        tasks=tasks,
        data=data,
        folders=folders,
        rollout=rollout,
        specs=rollout.guard(take_over.complete(specs) if take_over else specs),
        take_over=take_over,
        volumes=volumes,
        deployed=deployed,
        former_specs=_find_former_protected(facts, data),
        shared=shared,
        warnings=warnings,
        binds=binds,
        loaded=as_read,
    )


def _load(project: Project, request: Request) -> tuple[compose.Loaded, list[dict[str, str]]]:
    """Load the files, and refuse a Compose key that swarmd does not support.

    This check comes first, because later errors might be mere consequences of that key.
    """
    loaded, files = project.load(request.profiles, request.names)
    refuse_not_yet(loaded)
    return loaded, files


def _fit_reservations(data: DataPlan) -> DataPlan:
    loaded = fit_reservations(data.files.loaded, data.stack, data.swarm, data.groups)
    return replace(data, files=replace(data.files, loaded=loaded))


def _name_checkouts(take_over: TakeOver) -> dict[str, str]:
    """Return, by volume, the name of the host's folder from which the take-over fills it."""
    origin = take_over.origin
    loaded = take_over.loaded
    roots = find_roots(loaded)
    # Sort the longest paths first.  If several mounts share a volume, the outermost folder then
    # comes last, and its name wins in the mapping.
    uses = sorted(origin.list_uses(loaded.model["services"]), key=lambda u: -len(u.mount.source))
    return {
        origin.name_volume(loaded, use, roots): name_checkout(origin.host, use.mount.source)
        for use in uses
    }


def _find_former_protected(facts: Facts, data: DataPlan) -> Mapping[str, api.ServiceSpec]:
    """Return the last specs of services that were removed and are now deployed again.

    Only services with existing data count, because only these can lose a protection.
    """
    names = {group.owner for group in data.groups if group.node_id}
    names -= data.swarm.services.keys()
    return facts.find_last_specs(data.stack, names) if names else {}


def _plan_take_over(
    facts: Facts,
    stack: str,
    loaded: compose.Loaded,
    swarm: Swarm,
    request: Request,
    warn: Callable[[str], None],
) -> tuple[compose.Loaded, Binds, TakeOver | None]:
    """Plan a take-over if requested; else refuse services that would lack their Compose data."""
    if not request.take_over:
        loaded, binds = plan_binds(facts, stack, loaded, swarm)
        selected_names = chosen(loaded, request.names, with_dependencies=request.with_dependencies)
        for warning in check_installations(facts, stack, loaded, swarm, selected_names):
            warn(warning)
        return loaded, binds, None
    if facts.is_limited():
        raise PreconditionError("a take-over reads a host's folders: it needs the role administer")
    is_published = functools.partial(_is_published, facts, request)
    origin = find_origin(facts, stack, swarm, request.node, warn)
    loaded, binds = plan_binds(facts, stack, loaded, swarm, origin)
    return loaded, binds, TakeOver(origin, loaded, swarm, is_published)


def _drop_waits(loaded: compose.Loaded, names: Iterable[str]) -> None:
    """Remove a one-off's dependencies, which are either met already or not wanted."""
    for name in names:
        loaded.model["services"][name].pop("waits_for", None)
        loaded.model["services"][name].pop("optional", None)


def _plan_networks(
    facts: Facts, stack: str, loaded: compose.Loaded, swarm: Swarm, take_over: TakeOver | None
) -> SharedNetworks:
    names = {name_in(stack, name) for name in loaded.model["services"]}
    origin = take_over.origin if take_over else None
    networks = facts.list_networks()
    return plan_shared_networks(
        stack, loaded, swarm, networks, origin, lambda: facts.find_last_specs(stack, names).values()
    )


def _choose_node(
    facts: Facts, shared: SharedNetworks, binds: Binds, request: Request
) -> str | None:
    """Return the value of `--node`, or else a default node for the project, or None.

    An app or a caller with limited rights gets no default, because only the leader knows which
    nodes such a caller may use.
    """
    if request.node is not None or request.is_one_off or request.source is Source.APP:
        return request.node
    origin = shared.origin.node_id if shared.origin else binds.find_node(shared.swarm)
    node = shared.choose_node() or choose_proxy_node(
        shared.loaded, shared.stack, shared.swarm, origin
    )
    return node if node and not facts.is_limited() else None


def _is_published(facts: Facts, request: Request, image: str) -> bool:
    return request.pull != PullPolicy.NEVER and bool(facts.look_up_digest(image))


def plan_pull(facts: Facts, project: Project, request: Request) -> ImagePlanner:
    """Return a planner that knows the project's images, and the nodes that need them.

    A problem that only prevents a service from starting does not prevent the pull.
    """
    loaded, _ = project.load(request.profiles, request.names)
    selected_names = chosen(loaded, request.names, with_dependencies=request.with_dependencies)
    swarm = facts.look_at(project.name, request.ignored_nodes)
    loaded = _prefer_pulls(facts, project.name, loaded, swarm, request)
    loaded, binds = plan_binds(facts, project.name, loaded, swarm)
    loaded = binds.pin_services(plan_tasks(facts, project.name, loaded, swarm, ()).loaded)
    data = plan_data(project, unbuilt(project, loaded, swarm), swarm)
    specs = data.specs(only(data.files.loaded, selected_names))
    policies = read_policies(loaded, project.name, "")
    return ImagePlanner(facts, data, specs, policies)


def _prefer_pulls(
    facts: Facts, stack: str, loaded: compose.Loaded, swarm: Swarm, request: Request
) -> compose.Loaded:
    if request.build or request.pull == PullPolicy.NEVER:
        return loaded
    return prefer_pulls(loaded, stack, swarm.services, facts.look_up_digest)


def _check_data(
    facts: Facts,
    data: DataPlan,
    binds: Binds,
    specs: compose.StackSpecs,
    warn: Callable[[str], None],
) -> None:
    binds.check_nodes(specs, data.groups, data.swarm)
    check_data_nodes(specs.services, data.groups, data.swarm)
    check_volume_options(specs, data.swarm)
    _check_home_owners(specs, data.swarm.services, warn)
    check_writers(facts, data, specs, warn)


def _check_home_owners(
    specs: compose.StackSpecs, deployed: Mapping[str, api.ServiceSpec], warn: Callable[[str], None]
) -> None:
    """Refuse a `swarmd.shared-home` label that has a service's short name.

    The label needs the full name, such as `shop_db`, and otherwise keeps no services together.  A
    service that is already deployed with such a label gets only a warning, because its data may be
    on another node by now.
    """
    service_names = {*specs.services, *specs.left_out}
    for name, spec in specs.services.items():
        owner = spec["Labels"].get(SHARED_HOME, "")
        if not owner or owner in service_names:
            continue
        full_name = name_in(specs.stack, owner)
        if full_name not in service_names:
            continue
        text = f"{name} does not stay with {full_name}, because {SHARED_HOME} needs that full name"
        if name not in deployed or deployed[name]["Labels"].get(SHARED_HOME) != owner:
            raise PreconditionError(f"{text}: correct the label")
        warn(
            f"{text} (`{full_name}`): see `swarmd volume ls`, and bring their data to one node first"
        )
