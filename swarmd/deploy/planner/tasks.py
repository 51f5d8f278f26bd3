"""Plans how `swarmd up` runs a project's tasks, and which stopped servers it starts again.

A *server* is a service that is meant to keep running, unlike a one-shot task such as a migration.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from swarmd import compose
from swarmd.compose import api
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.notes import Remark
from swarmd.compose.project import tasks as project_tasks
from swarmd.compose.project.data import Swarm
from swarmd.deploy import answers
from swarmd.deploy.planner.facts import Facts
from swarmd.model.deployment.project import COMPOSE, DOMAIN_NAME, START_DEADLINE
from swarmd.model.settings import ONE_SHOT


@dataclass(frozen=True, slots=True)
class TaskPlan:
    """A project with the settings of its tasks, and the state of those that exist."""

    loaded: compose.Loaded
    stack: str
    swarm: Swarm
    #: the hosts that `--node` selects
    hostnames: Collection[str]
    #: the state of each selected service that is already deployed, as the leader reports it, by
    #: name
    progress: Mapping[str, answers.Verdict]
    #: For each server that has stopped, the reason why `up` does not start it again.  The reason is
    #: "" if `up` does start it.
    stopped: Mapping[str, str]

    @property
    def restarted(self) -> frozenset[str]:
        """The servers that have stopped by themselves, and are started again."""
        return frozenset(name for name, obstacle in self.stopped.items() if not obstacle)

    def list_started(self) -> list[str]:
        """Return the ids of the services that are told to start after the updates."""
        # The update itself resumes a service that a user has stopped.  It is started all the same,
        # because its server may have exited before the user stopped it.
        names = sorted({*self.restarted, *self._list_resumed()})
        return [self.progress[name]["ID"] for name in names]

    @property
    def starts_services(self) -> bool:
        """Whether something starts even if no spec changes."""
        return bool(self.restarted or self._list_resumed())

    def _list_resumed(self) -> list[str]:
        """Return the services that a user has stopped, and that this deployment resumes."""
        return [name for name, status in self.progress.items() if status.get("IsStopped")]

    def list_renamed(self, specs: compose.StackSpecs) -> set[str]:
        """Return the services whose tasks have a domain name that the files have changed or removed."""
        return {name for name, old_domain in self._compare_domains(specs).items() if old_domain}

    def _compare_domains(self, specs: compose.StackSpecs) -> dict[str, str]:
        """Return the current domain name of each deployed service that gets another."""
        deployed = {
            name: self.swarm.services[name]["Labels"].get(DOMAIN_NAME, "")
            for name in specs.services.keys() & self.swarm.services.keys()
        }
        return {
            name: domain
            for name, domain in deployed.items()
            if domain != specs.services[name]["Labels"].get(DOMAIN_NAME, "")
        }

    def lines(self, specs: compose.StackSpecs) -> Iterator[str]:
        """Yield the plan as lines for the user."""
        for hostname in sorted(self.hostnames):
            yield f'the project runs on {hostname}, until you give another --node or --node ""'
        if self.restarted:
            yield f"stopped, and started again: {self._format_names(self.restarted)}"
        if resumed := self._list_resumed():
            yield f"no longer stopped: {self._format_names(resumed)}"
        services = specs.services
        if completed := [
            name
            for name, status in self.progress.items()
            if status["Text"].startswith("completed") and name not in self.stopped
            if "Replicated" in services[name]["Mode"] and ONE_SHOT not in services[name]["Labels"]
        ]:
            yield (
                f"completed, and run again only if changed: {self._format_names(completed)}. "
                "Give a server `restart: unless-stopped`"
            )
        if len(self.swarm.nodes) > 1 and (
            meshed := [
                name
                for name, spec in services.items()
                if name not in self.swarm.services and _is_global_behind_mesh(spec)
            ]
        ):
            yield (
                f"a port of {self._format_names(meshed)} leads to the task of any node: to reach "
                "each node's own, write the port in the long form, with `mode: host`"
            )
        # The same files may be deployed without these settings, and gaining them restarts nothing.
        if names := [
            name for name, old_domain in self._compare_domains(specs).items() if not old_domain
        ]:
            yield (
                f"only new tasks of {self._format_names(names)} get the `domainname`: "
                "--force-recreate replaces those that run"
            )
        for label, change in (
            (
                COMPOSE,
                "keep their host name, reach themselves by name, and await dependencies' checks",
            ),
            (START_DEADLINE, "are not stopped during a slow start"),
        ):
            if names := [
                name
                for name in services.keys() & self.swarm.services.keys()
                if services[name]["Labels"].get(label, "") not in ("", "no")
                if label not in self.swarm.services[name]["Labels"]
            ]:
                yield Remark(
                    f"future tasks of {self._format_names(names)} {change} ({label}); this replaces none"
                )

    def warnings(self, specs: compose.StackSpecs) -> Iterator[str]:
        """Yield a warning for each way in which tasks will not behave like Compose's containers."""
        yield from project_tasks.warn_of_sockets(specs.services, self.swarm)
        yield from filter(None, self.stopped.values())

    def _format_names(self, names: Collection[str]) -> str:
        return ", ".join(sorted(name.removeprefix(f"{self.stack}_") for name in names))


def _is_global_behind_mesh(spec: api.ServiceSpec) -> bool:
    ports = spec.get("EndpointSpec", {}).get("Ports", ())
    return "Global" in spec["Mode"] and any(port.get("PublishMode") != "host" for port in ports)


def plan_tasks(  # noqa: PLR0913 - all that the outcome depends on
    facts: Facts,
    stack: str,
    loaded: compose.Loaded,
    swarm: Swarm,
    names: Collection[str],
    *,
    scales: Sequence[str] = (),
    node: str | None = None,
) -> TaskPlan:
    """Plan the tasks of the services `names`.  Raises InvalidArgumentError."""
    # Only new services are refused for a fixed address.  A deployed service already runs without
    # that address, and it must remain possible to update it.
    new_services = [name for name in names if name_in(stack, name) not in swarm.services]
    project_tasks.check_fixed_addresses(loaded, new_services)
    loaded = project_tasks.note_dead_addresses(loaded)
    hostnames = project_tasks.choose_nodes(loaded, stack, swarm, node)
    loaded = project_tasks.scale_services(loaded, stack, scales)
    loaded = project_tasks.pin_services(loaded, swarm, hostnames)
    loaded = project_tasks.add_compose_labels(project_tasks.add_domain_names(loaded))
    progress = {}
    if deployed := {name_in(stack, name) for name in names} & swarm.services.keys():
        verdicts = facts.list_verdicts(stack)
        progress = {status["Name"]: status for status in verdicts if status["Name"] in deployed}
    stopped = {
        name: _explain_obstacle(swarm, name)
        for name, status in progress.items()
        if status.get("StoppedSlots")
    }
    return TaskPlan(loaded, stack, swarm, set(hostnames.values()), progress, stopped)


def _explain_obstacle(swarm: Swarm, name: str) -> str:
    """Return what data a stopped server would lose by a restart, or "" if it loses none."""
    for volume in swarm.volumes()["Volumes"]:
        is_used_by_service = any(task.partition(".")[0] == name for task in volume["UsedBy"])
        if is_used_by_service and volume["IsAnonymous"] and not any(swarm.users(volume["Name"])):
            return (
                f"{name} has stopped, and starts again only when it changes, because it has the "
                f"anonymous volume {volume['Name']}: to keep that data, mount it as an external volume"
            )
    return ""
