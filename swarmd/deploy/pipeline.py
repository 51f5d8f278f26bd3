"""The one sequence by which a project is deployed, whoever asks.

`plan_project` inspects and validates, and changes nothing.  `ProjectPlan.apply` has the leader
rehearse the plan, brings to the nodes what tasks need, and then commits the plan in one write.
"""

import contextlib
import functools
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Self, cast

from swarmd import compose
from swarmd.client.http import Client, Json
from swarmd.client.planned import PlannedClient
from swarmd.compose import api
from swarmd.compose.fixed_options import check_volume_options
from swarmd.compose.project.backups import describe_backup_stops
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.departures import describe_departures
from swarmd.compose.project.inheritance import inherit
from swarmd.compose.project.risks import (
    describe_unguarded,
    describe_unmounted,
    describe_unprotected,
    has_routes,
)
from swarmd.compose.project.tasks import check_data_nodes
from swarmd.compose.relations import name_in
from swarmd.compose.selection import chosen, only
from swarmd.deploy import answers
from swarmd.deploy.builds import prefer_pulls, skip_builds
from swarmd.deploy.commit import Commit
from swarmd.deploy.folders import FolderPlanner
from swarmd.deploy.generated import check_generated
from swarmd.deploy.grants import find_missing_grants, name_missing_grants
from swarmd.deploy.image_volumes import VolumePlanner, look_up_volumes, read_built_volumes
from swarmd.deploy.messages import SILENT, Messages, record_warnings
from swarmd.deploy.project import Project
from swarmd.deploy.pulls import ProjectImages, look_up_digest, read_policies
from swarmd.deploy.request import Request
from swarmd.deploy.revision import Deployment
from swarmd.deploy.rollout import Rollout, plan_rollout
from swarmd.deploy.ship import build_and_ship
from swarmd.deploy.ship.copies import PendingCopies
from swarmd.deploy.sources import DeployedProject, fetch_project
from swarmd.deploy.steps import Options, send
from swarmd.deploy.take_over.images import fetch_former_specs, fetch_last_specs
from swarmd.deploy.take_over.plan import TakeOver
from swarmd.deploy.take_over.search import check_installations, find_origin
from swarmd.deploy.tasks import TaskPlan, plan_tasks
from swarmd.deploy.up import DataPlan, check_builds, look_at, plan_data, unbuilt
from swarmd.deploy.writers import check_writers
from swarmd.errors import PreconditionError, SwarmError
from swarmd.model.names import NOT_BUILT, registry_of
from swarmd.model.rollout import PullPolicy
from swarmd.model.routes import ROUTE
from swarmd.model.settings import describe_kept_settings

#: How long a caller that awaits no deployment waits for changed files to arrive in their volumes.
_ARRIVAL_TIMEOUT_S = 30.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ProjectPlan:
    """All that was decided for a request, and the steps that carry it out."""

    client: Client
    project: Project
    request: Request
    #: the Compose files, for the stack's history
    files: list[Json]
    tasks: TaskPlan
    data: DataPlan
    folders: FolderPlanner
    rollout: Rollout
    #: with stand-ins for the images that are yet to be built
    specs: compose.StackSpecs
    #: None for a one-off, whose anonymous volumes are its own, as in Compose
    volumes: VolumePlanner | None = None
    take_over: TakeOver | None = None
    deployed: DeployedProject = field(default_factory=DeployedProject)
    #: the last specs of the services that are new, but were deployed before a `down`
    former_specs: Mapping[str, api.ServiceSpec] = field(default_factory=dict)
    #: those that the steps have given so far
    warnings: list[str] = field(default_factory=list)
    #: see `with_specs`
    adapt: Callable[[compose.StackSpecs], compose.StackSpecs] = lambda specs: specs

    def with_specs(self, adapt: Callable[[compose.StackSpecs], compose.StackSpecs]) -> Self:
        """The plan whose specs pass through a function, now and after the builds."""
        return replace(self, specs=adapt(self.specs), adapt=adapt)

    @property
    def options(self) -> Options:
        """The options with which the specs are sent."""
        return Options(
            prune=self.request.remove_orphans,
            resolve_image=self.rollout.resolve_image,
            lookups=self._list_lookups(),
            logins=self.request.logins,
            is_awaited=True,
            is_manager_checked=self.data.swarm.has_safeguards(),
            restarted=self._list_recreated() | self.folders.restarted,
            source=self.request.source,
        )

    @property
    def needs_build(self) -> bool:
        """Whether `prepare` builds.  A one-off takes the deployed build if there is one."""
        if self.request.is_one_off and not self.request.build:
            return self.data.has_builds and any(NOT_BUILT in name for name in self._list_images())
        return self.data.has_builds

    def list_warnings(self) -> Iterator[str]:
        """Yield warnings about what may not work as the user expects."""
        yield from self.data.warnings()
        yield from self.folders.list_warnings()
        if self.request.is_one_off:
            return
        yield from self.list_risks()
        yield from map(str, self.data.files.loaded.notes)
        yield from self.tasks.warnings(self.specs)
        if self.volumes:
            yield from self.volumes.warnings()
        if self.take_over:
            yield from self.take_over.list_warnings(self.specs)
        known = {*self.specs.services, *self.specs.left_out}
        orphans = ", ".join(sorted(self.data.swarm.services.keys() - known))
        if orphans and not self.request.remove_orphans:
            yield f"The files no longer have {orphans}: add --remove-orphans to remove that"

    def list_risks(self) -> Iterator[str]:
        """Yield the warnings about data that is left behind, or unprotected.  The leader has more."""
        before, known = self.data.swarm.services, {*self.specs.services, *self.specs.left_out}
        is_pruned = self.request.remove_orphans
        removed = {name: spec for name, spec in before.items() if is_pruned and name not in known}
        after = {name: spec for name, spec in before.items() if name not in removed}
        after |= self.specs.services
        yield from describe_unmounted(before, after.values())
        yield from describe_unprotected({**self.former_specs, **removed}, after)
        yield from describe_unguarded({**self.former_specs, **removed}, after)

    def describe(self) -> Iterator[str]:
        """Yield the plan as lines for the user."""
        if self.take_over:
            yield from self.take_over.describe()
        yield from self.folders.describe()
        yield from self.data.lines()
        if self.volumes:
            yield from self.volumes.lines(self.take_over.filled if self.take_over else ())
        yield from self.tasks.lines(self.specs)
        yield from describe_backup_stops(self.specs, self._list_untouched())
        yield from self._describe_kept_settings()
        yield from self.rollout.lines
        private = filter(self.request.logins, self._list_images()) if self.request.logins else ()
        for registry in sorted(set(map(registry_of, private))):
            yield f"your login for {registry} is stored in the swarm, unless --with-registry-auth=false"
        yield from describe_departures(
            self.data.files.loaded, self.project.name, self.specs.services, self.data.swarm.services
        )

    def _describe_kept_settings(self) -> Iterator[str]:
        for name, labels in sorted(self.deployed.manual_settings.items()):
            if spec := self.specs.services.get(name):
                kept = (label for label in labels if label not in spec["Labels"])
                if shown := [k for k in kept if has_routes(spec) or not k.startswith(ROUTE)]:
                    yield describe_kept_settings(name, shown)

    def preview(self, warn: Callable[[str], None]) -> PlannedClient:
        """Make a dry run, and return the client that has its outcome."""
        check_builds(self.project, self.data)
        planned = self._simulate(self.specs, self.options, SILENT._replace(warn=warn))
        if self.volumes:
            self.volumes.check(lambda: planned)
        return planned

    def rehearse(self, specs: compose.StackSpecs) -> list[str]:
        """Dry-run the specs and raise any refusal, so that no deployment stops half way.

        Returns the leader's warnings about the protections that they would end.
        """
        options = replace(self.options, resolve_image="never", lookups={})
        return self._simulate(specs, options, SILENT).risks

    def apply(
        self,
        terms: Sequence[str],
        messages: Messages,
        *,
        is_build_quiet: bool = False,
        on_accepted: Callable[[], None] | None = None,
        wait: Callable[[Deployment, PendingCopies], None] | None = None,
    ) -> Deployment:
        """Carry the plan out.  Raises SwarmError; see `repeat_while_outdated`.

        `on_accepted` runs before the first change, if the leader has no objection.  `wait` returns
        when the deployment has succeeded.
        """
        self.rehearse(self.specs)
        if on_accepted:
            on_accepted()
        copies = PendingCopies(self.client, self.project.name)
        specs = self.prepare(messages, is_build_quiet=is_build_quiet, copies=copies)
        with self._hand_over(messages) as mark_deployed:
            sent = self.deploy(specs, terms, messages)
            mark_deployed()
            if wait:
                wait(sent, copies)
        self.folders.check_arrival(timeout_s=0 if wait else _ARRIVAL_TIMEOUT_S)
        copies.wait(messages)
        return sent

    @contextlib.contextmanager
    def _hand_over(self, messages: Messages) -> Iterator[Callable[[], None]]:
        """See `Switch.guard`.  Yields what to call when the services are written."""
        if self.take_over is None:
            yield lambda: None
            return
        from swarmd.deploy.take_over.switch import Switch  # noqa: PLC0415 - slow to import

        switch = Switch(self.client, self.take_over, messages)
        with switch.guard():
            yield switch.mark_deployed

    def prepare(
        self,
        messages: Messages,
        *,
        is_build_quiet: bool = False,
        copies: PendingCopies | None = None,
    ) -> compose.StackSpecs:
        """Build and pull images, adopt volumes and upload folders; return the final specs."""
        project, loaded = self.project, self.data.files.loaded
        built: dict[str, Json] = {}
        messages = record_warnings(messages, self.warnings.append)
        if self.needs_build:
            loaded = build_and_ship(
                self.client,
                project.name,
                loaded,
                project.folder,
                messages,
                is_quiet=is_build_quiet,
                nodes=self.data.swarm.nodes.values(),
                on_built=built.__setitem__,
                copies=None if self.take_over else copies,  # its downtime must not include them
            )
        self.rollout.fetch_images(messages)
        data = self._keep_volumes(loaded, cast("dict[str, answers.Image]", built), messages)
        specs = self.rollout.guard(data.specs(loaded))
        self.folders.send(data, lambda: self._simulate(specs, self.options, SILENT), messages)
        return self.adapt(self.take_over.complete(specs) if self.take_over else specs)

    def _keep_volumes(
        self, loaded: compose.Loaded, built: Mapping[str, answers.Image], messages: Messages
    ) -> DataPlan:
        """Complete the plan now that the images are there, and name the tasks' anonymous volumes."""
        if self.volumes is None:
            return self.data
        images = self.rollout.images
        pulled = images.fetch_volumes(self.volumes.unknown, messages) if images else {}
        data = self.volumes.complete({**pulled, **read_built_volumes(loaded, built)}, messages)
        specs = self.rollout.guard(data.specs(loaded))
        simulate = functools.cache(lambda: self._simulate(specs, self.options, SILENT))
        if data.kept != self.data.kept:
            check_data_nodes(specs.services, data.groups, data.swarm)
            simulate()
            for line in describe_departures(
                loaded, data.stack, specs.services, self.specs.services
            ):
                messages.progress(f"  {line}")
        self.volumes.check(simulate)
        self.volumes.adopt(simulate, messages)
        return data

    def deploy(
        self, specs: compose.StackSpecs, terms: Sequence[str], messages: Messages
    ) -> Deployment:
        """Commit the specs of `prepare` as one revision."""
        is_one_off = self.request.is_one_off
        commit = Commit(host=self.client.host, stack=self.project.name, terms=terms)
        if not is_one_off:
            commit = replace(
                commit,
                terms=[*terms, *self.rollout.terms, f"source={self.request.source}"],
                files=self.files,
                warnings=[*self.list_warnings(), *self.warnings],
            )
        commit = replace(commit, mask=self.project.mask, premises=self.deployed.premises)

        def write(client: Client, messages: Messages) -> list[str]:
            service_ids = self._write(client, specs, self.options, messages)
            if not is_one_off:
                self.tasks.start_servers(client)
            return service_ids

        send_all = commit.send_in_parts if commit.premises is None else commit.send_whole
        return replace(send_all(write, messages), has_starts=self.tasks.starts_services)

    def _simulate(
        self, specs: compose.StackSpecs, options: Options, messages: Messages
    ) -> PlannedClient:
        planned = PlannedClient(self.client.host, self.take_over.networks if self.take_over else ())
        with name_missing_grants(self.client, lambda: specs, builds=self.needs_build):
            self._write(planned, specs, options, messages)
        return planned

    def _write(
        self, client: Client, specs: compose.StackSpecs, options: Options, messages: Messages
    ) -> list[str]:
        data = self.volumes.plan if self.volumes else self.data
        (self.take_over.add_homes(data) if self.take_over else data).set_homes(client)
        service_ids = send(client, specs, options, messages)
        if not self.request.is_one_off:
            service_ids += self.folders.update_others(client, specs)
        return service_ids

    def _list_lookups(self) -> Mapping[str, str]:
        """A one-off service, whatever its name, gets the image of its origin."""
        if not self.request.is_one_off:
            return self.rollout.lookups
        image = self.rollout.lookups.get(name_in(self.project.name, self.request.names[0]))
        return dict.fromkeys(self.specs.services, image) if image else {}

    def _list_untouched(self) -> dict[str, api.ServiceSpec]:
        """The deployed services of the files that this deployment leaves as they are."""
        deployed = self.data.swarm.services
        return {name: deployed[name] for name in self.specs.left_out if name in deployed}

    def _list_recreated(self) -> frozenset[str]:
        """The services that --force-recreate restarts; as in Compose, not their dependencies."""
        named = [name_in(self.project.name, name) for name in self.request.names]
        return frozenset((named or self.specs.services) if self.request.force_recreate else ())

    def _list_images(self) -> list[str]:
        services = self.specs.services
        return [spec["TaskTemplate"]["ContainerSpec"]["Image"] for spec in services.values()]


def plan_project(
    client: Client, project: Project, request: Request, warn: Callable[[str], None]
) -> ProjectPlan:
    """Decide all that `up` or `run` will do.  Raises SwarmError for what cannot work."""
    warnings: list[str] = []
    warn = record_warnings(SILENT._replace(warn=warn), warnings.append).warn
    loaded, files = project.load(request.profiles, request.names)
    wanted = chosen(loaded, request.names, with_dependencies=request.with_dependencies)
    deployed = request.deployed or fetch_project(client, project.name)  # before all other facts
    swarm = look_at(client, project.name, request.ignored_nodes)
    if request.is_one_off:
        for name in wanted:
            loaded.model["services"][name].pop("waits_for", None)  # already met, or not wanted
    take_over = _plan_take_over(client, project.name, loaded, swarm, request, warn)
    if take_over:
        loaded, swarm = take_over.loaded, take_over.swarm
    if request.no_build:
        loaded = skip_builds(loaded, project.name, swarm.services, wanted)
    else:
        loaded = _prefer_pulls(client, project.name, loaded, swarm, request)
    tasks = plan_tasks(
        client, project.name, loaded, swarm, wanted, scales=request.scales, node=request.node
    )
    loaded = unbuilt(project, tasks.loaded, swarm)
    if not take_over:
        is_published = functools.partial(_is_published, client, request)
        former = fetch_former_specs(client, project.name, loaded, swarm, is_published)
        swarm = replace(swarm, former=former)
    loaded = inherit(loaded, project.name, swarm, take_over.origin if take_over else None)
    data = plan_data(project, loaded, swarm, wanted)
    with _explain_refusal(client, data, request):
        folders = FolderPlanner(
            client,
            data,
            tasks.versions,
            keep=request.keep_files,
            overwrite=request.overwrite_files,
            adopted=take_over.adopted if take_over else (),
        )
    data, volumes = folders.plan, None
    if not request.is_one_off:
        declared = look_up_volumes(client, project.name, data.files.loaded, swarm)
        declared |= take_over.anonymous_targets if take_over else {}
        volumes = VolumePlanner(client, data, tasks, declared)
        started = dict.fromkeys(volumes.adopters & tasks.stopped.keys(), "")
        data, tasks = volumes.plan, replace(tasks, stopped={**tasks.stopped, **started})
    specs = data.specs(data.files.loaded)
    check_data_nodes(specs.services, data.groups, swarm)
    check_volume_options(specs, swarm)
    check_writers(client, data, specs, warn)
    check_generated(
        client, specs, warn, is_take_over=take_over is not None, supplied=request.supplied_secrets
    )
    with _explain_refusal(client, data, request):
        rollout = plan_rollout(client, data, specs, request.pull, request.logins, warn)
    return ProjectPlan(
        client=client,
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
        former_specs=_fetch_former_protected(client, data, specs),
        warnings=warnings,
    )


def _fetch_former_protected(
    client: Client, data: DataPlan, specs: compose.StackSpecs
) -> Mapping[str, api.ServiceSpec]:
    """The last specs of the removed services that are to return to their data or their routes."""
    names = {group.owner for group in data.groups if group.node_id}
    names |= {name for name, spec in specs.services.items() if has_routes(spec)}
    names -= data.swarm.services.keys()
    return fetch_last_specs(client, data.stack, names) if names else {}


@contextlib.contextmanager
def _explain_refusal(client: Client, data: DataPlan, request: Request) -> Iterator[None]:
    """Name all missing grants if a folder or image query lacks one, since no dry run follows."""
    try:
        yield
    except SwarmError as error:
        if not find_missing_grants(error):
            raise
        builds = data.has_builds and not request.is_one_off
        with name_missing_grants(client, lambda: data.specs(data.files.loaded), builds=builds):
            raise


def _plan_take_over(
    client: Client,
    stack: str,
    loaded: compose.Loaded,
    swarm: Swarm,
    request: Request,
    warn: Callable[[str], None],
) -> TakeOver | None:
    """Plan a take-over if requested; else refuse services that would lack their Compose data."""
    if not request.take_over:
        wanted = chosen(loaded, request.names, with_dependencies=request.with_dependencies)
        for warning in check_installations(client, stack, loaded, swarm, wanted):
            warn(warning)
        return None
    if client.is_limited():
        raise PreconditionError("a take-over reads a host's folders: it needs the role administer")
    if not swarm.has_safeguards():
        raise PreconditionError("a take-over needs swarmd 0.4: upgrade all managers")
    is_published = functools.partial(_is_published, client, request)
    return TakeOver(
        find_origin(client, stack, swarm, request.node, warn), loaded, swarm, is_published
    )


def _is_published(client: Client, request: Request, image: str) -> bool:
    return request.pull != PullPolicy.NEVER and bool(look_up_digest(client, request.logins, image))


def plan_pull(client: Client, project: Project, request: Request) -> ProjectImages:
    """Find the images and their nodes.  What only forbids a start does not stop a pull."""
    loaded, _ = project.load(request.profiles, request.names)
    wanted = chosen(loaded, request.names, with_dependencies=request.with_dependencies)
    swarm = look_at(client, project.name, request.ignored_nodes)
    if not swarm.has_safeguards():
        raise PreconditionError("the managers are too old for this: use `swarmd up --pull always`")
    loaded = _prefer_pulls(client, project.name, loaded, swarm, request)
    loaded = plan_tasks(client, project.name, loaded, swarm, ()).loaded
    data = plan_data(project, unbuilt(project, loaded, swarm), swarm)
    specs = data.specs(only(data.files.loaded, wanted))
    policies = read_policies(loaded, project.name, "")
    return ProjectImages(client, data, specs, policies, request.logins)


def _prefer_pulls(
    client: Client, stack: str, loaded: compose.Loaded, swarm: Swarm, request: Request
) -> compose.Loaded:
    if request.build or request.pull == PullPolicy.NEVER:
        return loaded
    is_published = functools.partial(look_up_digest, client, request.logins)
    return prefer_pulls(loaded, stack, swarm.services, is_published)
