"""Carries out the steps of a project's plan, or has the leader check its writes in a dry run.

In a *take-over*, the deployment replaces containers of Docker Compose and keeps their data.  A
`Switch` then wraps the commit of the writes.
"""

import contextlib
import functools
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import cast

import msgspec

from swarmd import compose
from swarmd.client.http import Client, Json, path
from swarmd.client.planned import PlannedClient
from swarmd.client.polling import Deadline
from swarmd.compose.notes import indent
from swarmd.compose.project.departures import describe_departures
from swarmd.compose.project.image_volumes import Paths
from swarmd.deploy import answers
from swarmd.deploy._migrations import await_migration
from swarmd.deploy._shared_networks import await_overlay, create_overlay
from swarmd.deploy._volumes import FolderUploader, adopt_volume, forecast_of, update_stores
from swarmd.deploy.commit import Commit
from swarmd.deploy.grants import name_missing_grants
from swarmd.deploy.inputs import list_files
from swarmd.deploy.messages import SILENT, Messages, record_warnings
from swarmd.deploy.planner import _steps as steps
from swarmd.deploy.planner._sequence import list_overlays, list_steps, plan_commit, plan_specs
from swarmd.deploy.planner.image_volumes import read_built_volumes
from swarmd.deploy.planner.plan import Plan
from swarmd.deploy.pulls import Puller, pull_image
from swarmd.deploy.revision import Deployment
from swarmd.deploy.ship import build_and_ship
from swarmd.deploy.ship.copies import PendingCopies
from swarmd.deploy.steps import Options, send
from swarmd.deploy.up import set_home
lazy from swarmd.deploy.take_over.switch import Switch

#: How long to wait for changed files to arrive in their volumes, if the caller does not wait for
#: the deployment itself.
_ARRIVAL_TIMEOUT_S = 30.0


@dataclass(kw_only=True)
class Execution:
    """One deployment of a plan.  It keeps the results of the steps, and never modifies a plan."""

    client: Client
    #: The plan as the user may have seen and accepted it.
    accepted: Plan
    messages: Messages
    #: The parameters of the deployment header, such as "atomic"; see `terms_of`.
    terms: Sequence[str] = ()
    is_build_quiet: bool = False
    #: Copies the built images to further nodes once their tasks have started.
    copies: PendingCopies | None = None
    #: A function that blocks until the deployment has succeeded.
    wait: Callable[[Deployment], None] | None = None
    #: The warnings that the steps have given so far.
    warnings: list[str] = field(default_factory=list, init=False)
    #: The deployment, once its writes are committed.
    sent: Deployment | None = field(default=None, init=False)

    def __post_init__(self) -> None:
        #: The current plan.  It is the accepted one until `plan_again` replaces it.
        self.plan = self.accepted
        self.uploader = FolderUploader(self.client, self.plan.folders)
        self._recording_messages = record_warnings(self.messages, self.warnings.append)
        self._loaded = self.plan.data.files.loaded
        self._built_images: dict[str, Json] = {}

    def carry_out(self, pending: Iterable[steps.Step]) -> None:
        """Take these steps in turn.  Raises SwarmError."""
        for step in pending:
            if isinstance(step, steps.Preparation):
                self._prepare(step)
            else:
                self._change(step)

    def _prepare(self, step: steps.Preparation) -> None:
        client = self.client
        stack = self.plan.project.name
        match step:
            case steps.CreateOverlay():
                create_overlay(client, step)
            case steps.AwaitOverlay():
                await_overlay(client, step)
            case steps.ReleaseCopies():
                target = path("swarmd", "stacks", stack, "handover", "release")
                client.post(target, step.request, {"node": step.node_id})
            case steps.BuildImages():
                self._build()
            case steps.PullImage():
                pull_image(client, stack, step, self.plan.request.logins, self._recording_messages)

    def _change(self, step: steps.Change) -> None:
        client = self.client
        stack = self.plan.project.name
        match step:
            case steps.AdoptVolume():
                adopt_volume(client, step, self._recording_messages)
            case steps.SendFolder():
                self.uploader.upload(step, self._recording_messages)
            case steps.AwaitMigration():
                await_migration(
                    client, stack, step.service, self._list_changed_objects, self.messages
                )
            case steps.CommitWrites():
                self._commit_and_wait(step)
            case steps.CheckArrival():
                self.uploader.check_version(step, self._arrival_deadline)

    @functools.cached_property
    def _arrival_deadline(self) -> Deadline:
        """The deadline for the files of all folders, which starts when the first one is checked."""
        return Deadline(0 if self.wait else _ARRIVAL_TIMEOUT_S)

    def _build(self) -> None:
        plan = self.plan
        self._loaded = build_and_ship(
            self.client,
            plan.project.name,
            self._loaded,
            plan.project.folder,
            self._recording_messages,
            is_quiet=self.is_build_quiet,
            nodes=plan.data.swarm.nodes.values(),
            on_built=self._built_images.__setitem__,
            # Copying images must not lengthen the downtime of a take-over.
            copies=None if plan.take_over else self.copies,
        )

    def plan_again(
        self, adapt: Callable[[compose.StackSpecs], compose.StackSpecs]
    ) -> list[steps.Change]:
        """Plan again once the images are built and pulled, and return the steps that remain."""
        accepted = self.accepted
        new_plan = accepted.plan_again(
            self._loaded, self._fetch_declared_volumes(), self._recording_messages
        )
        self.plan = replace(new_plan, specs=adapt(new_plan.specs))
        options = make_options(self.plan)
        dry_run = functools.cache(lambda: simulate(self.client, new_plan, options))
        has_other_volumes = new_plan.data.kept != accepted.data.kept
        if has_other_volumes:
            dry_run()  # the leader may refuse the new volumes
            for line in describe_departures(
                self._loaded, new_plan.data.stack, new_plan.specs.services, accepted.specs.services
            ):
                self.messages.progress(indent(line))
        all_steps = list_steps(self.plan, forecast_of(dry_run))
        return [step for step in all_steps if isinstance(step, steps.Change)]

    def _fetch_declared_volumes(self) -> Paths:
        """Return the volume paths that built and pulled images declare, by short service name."""
        plan = self.accepted
        pulled: Paths = {}
        if plan.volumes:
            puller = Puller(self.client, plan.rollout.images, plan.request.logins)
            pulled = puller.fetch_volumes(plan.volumes.unknown, self._recording_messages)
        built = cast("dict[str, answers.Image]", self._built_images)
        return {**pulled, **read_built_volumes(self._loaded, built)}

    def _list_changed_objects(self) -> list[str]:
        return [difference["Name"] for difference in list_differences(self.client, self.plan)]

    def _commit_and_wait(self, step: steps.CommitWrites) -> None:
        switch = self._make_switch() if step.take_over_from else None
        with switch.recovering() if switch else contextlib.nullcontext():
            self.sent = self.commit(step, switch)
            if self.wait:
                self.wait(self.sent)

    def _make_switch(self) -> Switch:
        assert self.plan.take_over is not None
        return Switch(self.client, self.plan.take_over, self.messages)

    def commit(self, step: steps.CommitWrites, switch: Switch | None) -> Deployment:
        """Make the writes as one revision.  In a take-over, `switch` hands the data over first."""
        plan = self.plan
        options = make_options(self.plan)
        commit = Commit(
            host=self.client.host,
            stack=plan.project.name,
            terms=[*self.terms, *step.terms],
            mask=plan.project.mask,
            premises=step.premises,
        )
        if not plan.request.is_one_off:
            commit = replace(
                commit,
                files=msgspec.to_builtins(list_files(plan)),
                warnings=[*self.accepted.list_kept_warnings(), *self.warnings],
            )
        writes = step.writes
        if switch and switch.is_led:
            # The leader runs this take-over.  It pins each replica to a node itself, once the data
            # is there.
            writes = tuple(write for write in writes if not isinstance(write, steps.SetHome))

        def write_all(client: Client, messages: Messages) -> list[str]:
            return _write(client, writes, plan.specs, options, messages)

        if switch:
            sent = switch.deploy(commit, write_all, plan.data)
        else:
            sent = commit.send(write_all, self.messages)
        unknown_images = frozenset(plan.volumes.unknown if plan.volumes else ())
        return replace(sent, has_starts=plan.tasks.starts_services, unknown_images=unknown_images)


def make_options(plan: Plan) -> Options:
    """Return the options with which the plan's specs are sent."""
    step = plan_specs(plan)
    return Options(
        prune=step.prune,
        resolve_image="never",
        lookups=step.lookups,
        logins=plan.request.logins,
        is_awaited=True,
        is_manager_checked=True,
        restarted=step.restarted,
        source=plan.request.source,
    )


def simulate(
    client: Client, plan: Plan, options: Options, messages: Messages = SILENT
) -> PlannedClient:
    """Dry-run the plan's writes, and return the client that has the outcome.  Raises SwarmError."""
    planned = PlannedClient(client.host, plan.take_over.networks if plan.take_over else ())
    specs = plan.shared.assume_created(plan.specs) if plan.shared else plan.specs
    writes = [
        write for write in plan_commit(plan).writes if not isinstance(write, steps.StartServer)
    ]
    with name_missing_grants(client, lambda: specs, builds=plan.needs_build):
        if plan.shared:
            for overlay in list_overlays(plan.shared):
                create_overlay(planned, overlay)
        _write(planned, writes, specs, options, messages)
    return planned


def list_differences(client: Client, plan: Plan) -> Sequence[Json]:
    """Return the objects that the plan would write, or whose tasks it would replace."""
    differences: list[Json] = simulate(client, plan, make_options(plan)).outcome()["Differences"]
    return differences


def _write(
    client: Client,
    writes: Iterable[steps.Write],
    specs: compose.StackSpecs,
    options: Options,
    messages: Messages,
) -> list[str]:
    """Make the writes, and return the ids of the services whose specs they have written."""
    service_ids: list[str] = []
    for write in writes:
        match write:
            case steps.SetHome():
                set_home(client, write)
            case steps.WriteSpecs():
                service_ids += send(client, specs, options, messages)
            case steps.UpdateStores():
                service_ids += update_stores(client, write)
            case steps.StartServer():
                start_server(client, write.service_id)
    return service_ids


def start_server(client: Client, service_id: str) -> None:
    """Start a stopped service, but only if it is a long-running server and not a one-shot task."""
    client.post(path("swarmd", "services", service_id, "start"), None, {"if-server": "1"})
