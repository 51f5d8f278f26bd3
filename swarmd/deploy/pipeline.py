"""Plans and deploys a Compose project.  Every caller deploys projects by this sequence.

`plan_project` gives the planner the facts about the swarm.  `ProjectPlan.apply` has the leader
check the plan in a dry run, and carries out its steps until the images are on their nodes.  It then
plans again with the volumes that those images declare, and carries out the remaining steps of the
new plan, which commit the deployment in one write.
"""

import contextlib
import functools
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Self, cast

from swarmd import compose
from swarmd.client.http import Client, Json
from swarmd.client.planned import PlannedClient
from swarmd.deploy._execution import (
    Execution,
    list_differences,
    make_options,
    simulate,
    start_server,
)
from swarmd.deploy.facts import ClientFacts
from swarmd.deploy.grants import find_missing_grants, name_missing_grants
from swarmd.deploy.messages import SILENT, Messages
from swarmd.deploy.planner import plan as planner
from swarmd.deploy.planner._sequence import list_preparations
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.planner.images import ImagePlanner, may_write_data
from swarmd.deploy.planner.tasks import TaskPlan
from swarmd.deploy.project import Project
from swarmd.deploy.pulls import Puller
from swarmd.deploy.request import Request
from swarmd.deploy.revision import Deployment
from swarmd.deploy.ship.copies import PendingCopies
from swarmd.deploy.steps import Options
from swarmd.deploy.up import check_builds
from swarmd.errors import PreconditionError, SwarmError
from swarmd.model.settings import is_one_off


@dataclass(frozen=True, kw_only=True)
class ProjectPlan(planner.Plan):
    """A plan, and the client that carries it out."""

    client: Client
    #: A function that rewrites the specs each time they are planned; see `with_specs`.
    adapt: Callable[[compose.StackSpecs], compose.StackSpecs] = lambda specs: specs

    def with_specs(self, adapt: Callable[[compose.StackSpecs], compose.StackSpecs]) -> Self:
        """Return a plan whose specs pass through `adapt`, both now and after the builds."""
        return replace(self, specs=adapt(self.specs), adapt=adapt)

    @property
    def puller(self) -> Puller:
        """The `Puller` for the plan's images."""
        return Puller(self.client, self.rollout.images, self.request.logins)

    @property
    def options(self) -> Options:
        """The options with which the specs are sent."""
        return make_options(self)

    def preview(self, warn: Callable[[str], None]) -> PlannedClient:
        """Make a dry run, and return the `PlannedClient` from which its outcome can be read."""
        check_builds(self.project, self.data)
        return simulate(self.client, self, self.options, SILENT._replace(warn=warn))

    def rehearse(
        self, specs: compose.StackSpecs, warn: Callable[[str], None] = SILENT.warn
    ) -> list[str]:
        """Dry-run the specs and raise any refusal, so that no deployment stops half way.

        Return the leader's warnings that the specs would turn off a protection, such as backups, or
        would run an earlier image on newer data.  The second warning needs the images' digests, so
        they are looked up, but only for the services that may write data.
        """
        lookups = {
            name: image
            for name, image in self.list_lookups().items()
            if name in specs.services and may_write_data(specs.services[name])
        }
        options = replace(self.options, lookups=lookups)
        plan = replace(self, specs=specs)
        return simulate(self.client, plan, options, SILENT._replace(warn=warn)).risks

    def apply(
        self,
        terms: Sequence[str],
        messages: Messages,
        *,
        is_build_quiet: bool = False,
        on_accepted: Callable[[], None] | None = None,
        wait: Callable[[Deployment, PendingCopies], None] | None = None,
        is_rehearsed: bool = False,
    ) -> Deployment:
        """Carry the plan out.  Raises SwarmError; see `repeat_while_outdated`.

        `terms` are the parameters of the deployment header, such as "atomic"; see `terms_of`.
        `on_accepted` runs after the leader has accepted the dry run, and before the first change.
        `wait` must block until the deployment has succeeded.  `is_rehearsed` says that the caller
        has already made the dry run.
        """
        if not is_rehearsed or self.take_over:  # a take-over may have waited for the user's answer
            self.rehearse(self.specs)
        if on_accepted:
            on_accepted()
        copies = PendingCopies(self.client, self.project.name)
        execution = Execution(
            client=self.client,
            accepted=self,
            messages=messages,
            terms=terms,
            is_build_quiet=is_build_quiet,
            copies=copies,
            wait=(lambda sent: wait(sent, copies)) if wait else None,
        )
        execution.carry_out(list_preparations(self))
        execution.carry_out(execution.plan_again(self.adapt))
        copies.wait(messages)
        assert execution.sent is not None
        return execution.sent

    def check_payloads_unchanged(self) -> None:
        """Refuse a `swarmd run` that would change a secret or config of a deployed service.

        The files on this machine may differ from the deployed ones, and new data would restart that
        service.  Raises PreconditionError.
        """
        payload_names = (*self.specs.secrets.specs, *self.specs.configs.specs)
        service_by_payload = {
            reference[f"{kind}Name"]: name
            for name, spec in cast("Json", self.data.swarm.services).items()
            if not is_one_off(spec["Labels"])
            for kind in ("Secret", "Config")
            for reference in spec["TaskTemplate"]["ContainerSpec"].get(f"{kind}s") or ()
        }
        if service_by_payload.keys().isdisjoint(payload_names):
            return
        for change in list_differences(self.client, self):
            if change["Kind"] in ("secret", "config") and (
                service := service_by_payload.get(change["Name"])
            ):
                raise PreconditionError(
                    f"{change['Kind']} {change['Name']} has other data here than in the swarm, and "
                    f"{service} would be restarted with it: use the deployed file, or deploy this one first"
                )


def start_servers(client: Client, plan: TaskPlan) -> None:
    """Start the services whose long-running tasks have stopped.

    Call this after the services are updated, so that no task starts with an old spec.
    """
    for service_id in plan.list_started():
        start_server(client, service_id)


def plan_project(
    client: Client, project: Project, request: Request, warn: Callable[[str], None]
) -> ProjectPlan:
    """Decide all that `up` or `run` will do.  Raises SwarmError for what cannot work."""
    facts = ClientFacts(client, request.logins)
    explain = functools.partial(_explain_refusal, client, request)
    plan = planner.plan_project(facts, project, request, warn, explain)
    return ProjectPlan(client=client, **vars(plan))


def plan_pull(client: Client, project: Project, request: Request) -> ImagePlanner:
    """Return a planner that knows the project's images, and the nodes that need them.

    A problem that only prevents a service from starting does not prevent the pull.
    """
    return planner.plan_pull(ClientFacts(client, request.logins), project, request)


@contextlib.contextmanager
def _explain_refusal(client: Client, request: Request, data: DataPlan) -> Iterator[None]:
    """Name all missing grants if a query about a folder or an image is refused for lack of one.

    Normally the dry run names them, but such a refusal ends the planning before the dry run.
    """
    try:
        yield
    except SwarmError as error:
        if not find_missing_grants(error):
            raise
        builds = data.has_builds and not request.is_one_off
        with name_missing_grants(client, lambda: data.specs(data.files.loaded), builds=builds):
            raise
