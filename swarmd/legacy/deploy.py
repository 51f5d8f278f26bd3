"""Compatibility wrappers for the planners of versions 0.4.0 and 0.5.0.

In 0.4.0, each planner took a client and also executed its own part of the plan.  In 0.5.0, executing
a step still changed the plan, and later calls relied on those changes.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import cast

from swarmd.client.http import Client
from swarmd.client.planned import PlannedClient
from swarmd.client.polling import Deadline
from swarmd.compose import Loaded, StackSpecs, api
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.image_volumes import Paths
from swarmd.compose.project.shared_networks import SharedNetworks
from swarmd.compose.project.take_over import Origin
from swarmd.deploy import _shared_networks, _volumes, pipeline, up
from swarmd.deploy._execution import Execution
from swarmd.deploy._migrations import await_migration
from swarmd.deploy._volumes import FolderUploader
from swarmd.deploy.facts import ClientFacts
from swarmd.deploy.messages import Messages
from swarmd.deploy.planner import (
    _installations,
    _sequence,
    _writers,
    folders,
    image_volumes,
    rollout,
    tasks,
)
from swarmd.deploy.planner._steps import AdoptVolume, BuildImages, PullImage, SendFolder
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.planner.images import ImagePlanner
from swarmd.deploy.planner.rollout import Rollout
from swarmd.deploy.planner.take_over import find_former_specs
from swarmd.deploy.planner.tasks import TaskPlan
from swarmd.deploy.pulls import Puller, pull_image
from swarmd.deploy.request import Logins
from swarmd.deploy.revision import Deployment
from swarmd.deploy.ship.copies import PendingCopies
from swarmd.deploy.take_over.switch import Switch
from swarmd.lib.advice import join_commands
from swarmd.model.deployment.rollout import PullPolicy
from swarmd.model.storage.writers import (
    advise_freeing_network,
    advise_on_holders,
    advise_removing_containers,
)

_Warn = Callable[[str], None]
_DryRun = Callable[[], PlannedClient]


class FolderPlanner(folders.FolderPlanner):
    """Accepts a `Client`, and wraps it in `ClientFacts`."""

    def __init__(
        self,
        client: Client,
        plan: DataPlan,
        levels: api.Versions,
        *,
        keep: Sequence[str] = (),
        overwrite: Sequence[str] = (),
        adopted: Collection[str] = (),
    ) -> None:
        facts = ClientFacts(client)
        super().__init__(facts, plan, levels, keep=keep, overwrite=overwrite, adopted=adopted)


class VolumePlanner(image_volumes.VolumePlanner):
    """Accepts a `Client`, and wraps it in `ClientFacts`."""

    def __init__(self, client: Client, plan: DataPlan, tasks: TaskPlan, declared: Paths) -> None:
        super().__init__(ClientFacts(client), plan, tasks, declared)


class ProjectImages(ImagePlanner):
    """Accepts a `Client`, and wraps it in `ClientFacts`."""

    def __init__(
        self,
        client: Client,
        plan: DataPlan,
        specs: StackSpecs,
        policies: Mapping[str, PullPolicy],
        logins: Logins | None,
    ) -> None:
        super().__init__(ClientFacts(client, logins), plan, specs, policies)


def plan_tasks(  # noqa: PLR0913 - as it was released
    client: Client,
    stack: str,
    loaded: Loaded,
    swarm: Swarm,
    names: Collection[str],
    *,
    scales: Sequence[str] = (),
    node: str | None = None,
) -> TaskPlan:
    facts = ClientFacts(client)
    return tasks.plan_tasks(facts, stack, loaded, swarm, names, scales=scales, node=node)


def look_up_volumes(client: Client, stack: str, loaded: Loaded, swarm: Swarm) -> Paths:
    return image_volumes.look_up_volumes(ClientFacts(client), stack, loaded, swarm)


def plan_rollout(
    client: Client, plan: DataPlan, specs: StackSpecs, pull: str, logins: Logins | None, warn: _Warn
) -> Rollout:
    return rollout.plan_rollout(ClientFacts(client, logins), plan, specs, pull, warn)


def check_writers(client: Client, plan: DataPlan, specs: StackSpecs, warn: _Warn) -> None:
    _writers.check_writers(ClientFacts(client), plan, specs, warn)


def find_origin(client: Client, stack: str, swarm: Swarm, node: str | None, warn: _Warn) -> Origin:
    return _installations.find_origin(ClientFacts(client), stack, swarm, node, warn)


def advise_swarm_data(self: Origin) -> str:
    return (
        "To go on with the swarm's data, stop Compose for good, and deploy with "
        f"--ignore-node {self.host} and without --take-over"
    )


def check_installations(
    client: Client, stack: str, loaded: Loaded, swarm: Swarm, names: Collection[str]
) -> Iterator[str]:
    return _installations.check_installations(ClientFacts(client), stack, loaded, swarm, names)


def fetch_former_specs(
    client: Client, stack: str, loaded: Loaded, swarm: Swarm, is_published: Callable[[str], object]
) -> dict[str, api.ServiceSpec]:
    return find_former_specs(ClientFacts(client), stack, loaded, swarm, is_published)


def _get_facts(
    part: folders.FolderPlanner | image_volumes.VolumePlanner | ImagePlanner,
) -> ClientFacts:
    return cast("ClientFacts", part.facts)


def find_labelled_nodes(self: Swarm, fits: Callable[[str], bool]) -> set[str]:
    return {key for key, node in self.nodes.items() if any(map(fits, node["Spec"]["Labels"]))}


def advise_if_lost(self: Swarm, node_ids: Collection[str]) -> str:
    missing = (node for node in self.volumes()["Missing"] if node["NodeID"] in node_ids)
    return "".join(f"{node['Advice']}. " for node in missing if "Advice" in node)


def explain_doubt(self: Swarm, volume: str, node_ids: Collection[str]) -> str:
    return str(self.advise_on_doubt(volume, node_ids) or "")


def explain_silence(self: Swarm, what: str, node_ids: Collection[str]) -> str:
    return str(self.advise_on_silence(what, node_ids) or "")


def build_remove_command(containers: Sequence[str], host: str) -> str:
    return join_commands(advise_removing_containers(containers, host))


def describe_holders(containers: Sequence[str], host: str) -> str:
    return str(advise_on_holders(containers, host))


def build_network_command(network: str, project: str) -> str:
    return join_commands(advise_freeing_network(network, project, ""))


def set_homes(self: DataPlan, client: Client) -> None:
    label_homes(client, self)


def label_homes(client: Client, plan: DataPlan) -> None:
    for step in _sequence.list_homes(plan):
        up.set_home(client, step)


def start_servers(self: TaskPlan, client: Client) -> None:
    pipeline.start_servers(client, self)


def check_volumes(self: VolumePlanner, rehearse: _DryRun) -> None:
    self.check_replaced(_volumes.forecast_of(rehearse))


def adopt_volumes(self: VolumePlanner, rehearse: _DryRun, messages: Messages) -> None:
    adopt_planned_volumes(_get_facts(self).client, self, rehearse, messages)


def adopt_planned_volumes(
    client: Client, planner: image_volumes.VolumePlanner, rehearse: _DryRun, messages: Messages
) -> None:
    for step in _sequence.list_adoptions(planner, _volumes.forecast_of(rehearse)):
        _volumes.adopt_volume(client, step, messages)


def complete_volumes(self: VolumePlanner, declared: Paths, messages: Messages) -> DataPlan:
    vars(self).update(vars(self.plan_again(declared, messages)))
    return self.plan


def fetch_images(self: Rollout, messages: Messages) -> None:
    if self.images:
        fetch(self.images, messages)


def _make_uploader(planner: FolderPlanner) -> FolderUploader:
    return FolderUploader(_get_facts(planner).client, planner)


def send_folders(
    self: FolderPlanner, plan: DataPlan, simulate: _DryRun, messages: Messages
) -> None:
    upload_folders(_make_uploader(self), plan, simulate, messages)


def upload_folders(
    self: FolderUploader, plan: DataPlan, simulate: _DryRun, messages: Messages
) -> None:
    for step in _sequence.list_uploads(self._planner, plan, _volumes.forecast_of(simulate)):
        self.upload(step, messages)
    _note_nodes(self._planner, self)


def _note_nodes(planner: folders.FolderPlanner, uploader: FolderUploader) -> None:
    for item in planner.items:
        item.node_id = uploader.node_ids.get(item.folder.volume, item.node_id)


def update_others(self: FolderPlanner, client: Client, specs: StackSpecs) -> Iterator[str]:
    return update_left_out(_make_uploader(self), client, specs)


def update_left_out(self: FolderUploader, client: Client, specs: StackSpecs) -> Iterator[str]:
    for step in _sequence.list_store_updates(self._planner, specs):
        yield from _volumes.update_stores(client, step)


def check_arrival(self: FolderPlanner) -> None:
    check_uploads(_make_uploader(self))


def check_uploads(self: FolderUploader, timeout_s: float = 0) -> None:
    deadline = Deadline(timeout_s)
    for step in _sequence.list_arrivals(self._planner):
        self.check_version(step, deadline)


def await_migrations(
    client: Client,
    stack: str,
    deployed: Mapping[str, api.ServiceSpec],
    list_changed: Callable[[], Collection[str]],
    messages: Messages,
) -> None:
    for step in _sequence.list_migrations(deployed):
        await_migration(client, stack, step.service, list_changed, messages)


def create_extensions(client: Client, shared: SharedNetworks) -> None:
    for step in _sequence.list_overlays(shared):
        _shared_networks.create_overlay(client, step)


def extend_bridges(client: Client, shared: SharedNetworks) -> None:
    create_extensions(client, shared)
    for step in _sequence.list_overlay_waits(shared):
        _shared_networks.await_overlay(client, step)


def _make_puller(images: ImagePlanner) -> Puller:
    facts = _get_facts(images)
    return Puller(facts.client, images, facts.logins)


def fetch(self: ImagePlanner, messages: Messages) -> None:
    pull_needed(_make_puller(self), messages)


def pull_needed(self: Puller, messages: Messages) -> None:
    for step in _sequence.list_pulls(self._images):
        pull_image(self._client, self._images.stack, step, self._logins, messages)


def check_available(self: ImagePlanner) -> None:
    _make_puller(self).check_available()


def fetch_volumes(self: ImagePlanner, unknown: Collection[str], messages: Messages) -> Paths:
    return _make_puller(self).fetch_volumes(unknown, messages)


def pull(
    self: ImagePlanner, messages: Messages, policy: PullPolicy, *, is_dry_run: bool = False
) -> list[str]:
    return _make_puller(self).pull(messages, policy, is_dry_run=is_dry_run)


def release_swarm_copies(self: Switch) -> None:
    if self.is_led and (release := self._plan.describe_release()):
        self._client.post(f"{self._watch.path}/release", release, self._node_query)


def prepare(
    self: pipeline.ProjectPlan,
    messages: Messages,
    *,
    is_build_quiet: bool = False,
    copies: PendingCopies | None = None,
) -> StackSpecs:
    execution = Execution(
        client=self.client,
        accepted=self,
        messages=messages,
        is_build_quiet=is_build_quiet,
        copies=copies,
    )
    first = _sequence.list_preparations(self)
    execution.carry_out(step for step in first if isinstance(step, BuildImages | PullImage))
    rest = execution.plan_again(self.adapt)
    execution.carry_out(step for step in rest if isinstance(step, AdoptVolume | SendFolder))
    # `deploy` and a `Switch` get only the specs, and find the rest in this plan.
    if self.volumes:
        vars(self.volumes).update(vars(execution.plan.volumes))
    if self.take_over:
        vars(self.take_over).update(vars(execution.plan.take_over))
    _note_nodes(self.folders, execution.uploader)
    cast("list[str]", self.warnings).extend(execution.warnings)
    return execution.plan.specs


def deploy(
    self: pipeline.ProjectPlan,
    specs: StackSpecs,
    terms: Sequence[str],
    messages: Messages,
    switch: Switch | None = None,
) -> Deployment:
    plan = replace(self, specs=specs, data=self.volumes.plan if self.volumes else self.data)
    execution = Execution(client=self.client, accepted=plan, messages=messages, terms=terms)
    return execution.commit(_sequence.plan_commit(plan), switch)
