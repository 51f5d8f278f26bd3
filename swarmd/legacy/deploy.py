"""The parts of a project's plan.  In version 0.4.0 each took a client, and also carried itself out."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import cast

from swarmd.client.http import Client
from swarmd.client.planned import PlannedClient
from swarmd.compose import Loaded, StackSpecs, api
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.image_volumes import Paths
from swarmd.compose.project.take_over import Origin
from swarmd.deploy import _volumes, pipeline, up
from swarmd.deploy._volumes import FolderUploader
from swarmd.deploy.facts import ClientFacts
from swarmd.deploy.messages import Messages
from swarmd.deploy.planner import _installations, _writers, folders, image_volumes, rollout, tasks
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.planner.images import ImagePlanner
from swarmd.deploy.planner.rollout import Rollout
from swarmd.deploy.planner.take_over import find_former_specs
from swarmd.deploy.planner.tasks import TaskPlan
from swarmd.deploy.pulls import Puller
from swarmd.deploy.request import Logins
from swarmd.model.deployment.rollout import PullPolicy

_Warn = Callable[[str], None]
_DryRun = Callable[[], PlannedClient]


class FolderPlanner(folders.FolderPlanner):
    """Takes a client for the facts."""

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
    """Takes a client for the facts."""

    def __init__(self, client: Client, plan: DataPlan, tasks: TaskPlan, declared: Paths) -> None:
        super().__init__(ClientFacts(client), plan, tasks, declared)


class ProjectImages(ImagePlanner):
    """Takes a client for the facts."""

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


def set_homes(self: DataPlan, client: Client) -> None:
    up.set_homes(client, self)


def start_servers(self: TaskPlan, client: Client) -> None:
    pipeline.start_servers(client, self)


def check_volumes(self: VolumePlanner, rehearse: _DryRun) -> None:
    self.check_replaced(_volumes.forecast_of(rehearse))


def adopt_volumes(self: VolumePlanner, rehearse: _DryRun, messages: Messages) -> None:
    _volumes.adopt_volumes(_get_facts(self).client, self, rehearse, messages)


def fetch_images(self: Rollout, messages: Messages) -> None:
    if self.images:
        _make_puller(self.images).fetch(messages)


def _make_uploader(planner: FolderPlanner) -> FolderUploader:
    return FolderUploader(_get_facts(planner).client, planner)


def send_folders(
    self: FolderPlanner, plan: DataPlan, simulate: _DryRun, messages: Messages
) -> None:
    _make_uploader(self).send(plan, simulate, messages)


def update_others(self: FolderPlanner, client: Client, specs: StackSpecs) -> Iterator[str]:
    return _make_uploader(self).update_others(client, specs)


def check_arrival(self: FolderPlanner) -> None:
    _make_uploader(self).check_arrival()


def _make_puller(images: ImagePlanner) -> Puller:
    facts = _get_facts(images)
    return Puller(facts.client, images, facts.logins)


def fetch(self: ImagePlanner, messages: Messages) -> None:
    _make_puller(self).fetch(messages)


def check_available(self: ImagePlanner) -> None:
    _make_puller(self).check_available()


def fetch_volumes(self: ImagePlanner, unknown: Collection[str], messages: Messages) -> Paths:
    return _make_puller(self).fetch_volumes(unknown, messages)


def pull(
    self: ImagePlanner, messages: Messages, policy: PullPolicy, *, is_dry_run: bool = False
) -> list[str]:
    return _make_puller(self).pull(messages, policy, is_dry_run=is_dry_run)
