"""Starts copies of a project's services on restored data, and checks that they run.  Pure.

A *trial* restores a backup or a mirror into temporary volumes.  To test that data, it can start
temporary copies of the project's services on those volumes.

The copies keep their images, variables, secrets and health checks, and have their usual names in an
internal network of their own.  They get no port, route, hook or device, and mount none of the
project's real data.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.dispatcher.control.slots import new_task
from swarmd.errors import PreconditionError
from swarmd.model.containers import container_options as options
from swarmd.model.containers.capabilities import capabilities
from swarmd.model.deployment.project import START_DEADLINE, container_name, short_name
from swarmd.model.deployment.rollout import PULL_POLICY
from swarmd.model.ids import NetworkID, ServiceID, id_from
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.network import Network, NetworkSpec
from swarmd.model.node import Availability
from swarmd.model.scheduling.dependencies import dependencies
from swarmd.model.service import Service
from swarmd.model.settings import DEPENDS_ON, is_one_off, is_sticky
from swarmd.model.spec import (
    SECOND,
    ContainerSpec,
    Mount,
    NetworkAttachmentConfig,
    RestartCondition,
    RestartPolicy,
    ServiceSpec,
)
from swarmd.model.storage.folders import is_store
from swarmd.model.storage.operation import OPERATION_LABEL, Operation
from swarmd.model.task import TaskState, ending
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutNetwork
from swarmd.store.view import View
from swarmd.volumes import scratch
from swarmd.volumes.lookups import name_of, sharers
from swarmd.wire.container import hostname_of

#: The label on a trial's service that names the service of which it is a copy.
_ORIGIN_LABEL = "io.swarmd.trial-of"
_KEPT_OPTIONS = (options.READY, options.COMMAND_SECRETS, options.SHM_SIZE, options.RUNTIME)
_HOST_CAPABILITIES = capabilities(
    (
        *("SYS_ADMIN", "SYS_BOOT", "SYS_MODULE", "SYS_RAWIO", "SYS_TIME", "DAC_READ_SEARCH"),
        *("AUDIT_CONTROL", "AUDIT_READ", "BPF", "MAC_ADMIN", "MAC_OVERRIDE", "PERFMON", "SYSLOG"),
    )
)
#: An application may exit until its database answers.
_RESTARTS = RestartPolicy(condition=RestartCondition.ANY, delay=10 * SECOND, max_attempts=3)
#: A server that cannot read its files exits within this time.
_STEADY_TIME = 15 * SECOND
_START_TIMEOUT = 15 * 60 * SECOND
#: How long the services without data may take to start, once those with data run.
_OTHERS_TIMEOUT = 2 * 60 * SECOND


class Verdict(NamedTuple):
    """The progress of a trial's services."""

    #: what the trial still waits for; empty once it has succeeded
    waits_for: str = ""
    #: what the trial could not show
    warnings: tuple[str, ...] = ()


def _make_network_id(run: str) -> NetworkID:
    return NetworkID(id_from("trial", run))


def _make_service_id(run: str, origin: str) -> ServiceID:
    return ServiceID(id_from("trial", run, origin))


def _name_copy(trial: Operation, origin: str) -> str:
    return f"{origin[:46]}-trial-{_make_service_id(trial.run, origin)[-8:]}"


def _is_server(view: View, service: Service) -> bool:
    """Return whether the service keeps running, and so is started in a trial.

    A migration that has done its work is not repeated.
    """
    spec = view.bound_spec(service)
    tasks = view.tasks_of(service.id).values()
    last = max(tasks, key=lambda task: task.created_at, default=None)
    has_completed = last is not None and last.state is TaskState.COMPLETE
    is_lasting = service.job is None and not is_one_off(spec.labels)
    return is_lasting and not has_completed and not options.options_of(spec).network_of


def _select_services(view: View, trial: Operation, owner: Service) -> dict[str, Service]:
    """Return the servers that use the restored volumes, and the active ones without data."""
    stack = view.spec(owner).labels.get(NAMESPACE_LABEL, "")
    others = [
        service
        for service in view.services_in(stack)
        if stack and not is_sticky(view.bound_spec(service).labels)
        if any(task.is_active for task in view.tasks_of(service.id).values())
    ]
    services = (*sharers(view, owner, trial.slot), *others)
    return {service.name: service for service in services if _is_server(view, service)}


def check(view: View, trial: Operation) -> None:
    """Raise PreconditionError unless the services of a planned trial can start."""
    node = view.node(trial.node_id)
    if node and node.spec.availability is not Availability.ACTIVE:
        raise PreconditionError(f"{name_of(node)} takes no tasks: try again when it is active")
    if not trial.volumes:
        raise PreconditionError("nothing says how to load its dump: set --restore-command")


def start(view: View, trial: Operation, owner: Service) -> Iterator[Change]:
    """Yield the changes that create the trial's network and services."""
    name = f"trial-{trial.run[-12:]}"
    labels = {OPERATION_LABEL: trial.run}
    network = NetworkSpec(name=name, labels=labels, internal=True)
    yield PutNetwork(record=Network(id=_make_network_id(trial.run), spec=network))
    selected = _select_services(view, trial, owner)
    for service in selected.values():
        spec = _build_isolated_spec(view, trial, service, selected)
        yield from scratch.create_copy(
            view, service, _make_service_id(trial.run, service.name), spec
        )


def _build_isolated_spec(
    view: View, trial: Operation, service: Service, selected: Mapping[str, Service]
) -> ServiceSpec:
    origin = view.bound_spec(service)
    spec = scratch.build_spec(view, trial, service)
    container = spec.task_template.container_spec or ContainerSpec()
    task = new_task(view, service, view.time, slot=trial.slot)
    container = replace(
        container,
        labels={key: text for key, text in container.labels.items() if key in _KEPT_OPTIONS},
        mounts=tuple(mount for mount in container.mounts if _is_isolated_mount(trial, mount)),
        capability_add=tuple(
            name
            for name in capabilities(container.capability_add)
            if name not in ("ALL", *_HOST_CAPABILITIES)
        ),
        # Some programs store their data under the hostname.
        hostname=hostname_of(task, origin, view.nodes()[trial.node_id]),
    )
    aliases = [alias for network in origin.task_template.networks for alias in network.aliases]
    aliases += [origin.name, short_name(origin), container_name(origin, trial.slot)]
    network = NetworkAttachmentConfig(
        target=_make_network_id(trial.run), aliases=tuple(dict.fromkeys(filter(None, aliases)))
    )
    labels = {
        key: text for key, text in origin.labels.items() if key in (START_DEADLINE, PULL_POLICY)
    }
    awaited = (name for name in dependencies(origin) if name in selected)
    if depends_on := ",".join(_name_copy(trial, name) for name in awaited):
        labels[DEPENDS_ON] = depends_on
    return replace(
        spec,
        name=_name_copy(trial, origin.name),
        labels={**spec.labels, **labels, _ORIGIN_LABEL: origin.name},
        task_template=replace(
            spec.task_template,
            container_spec=container,
            networks=(network,),
            restart_policy=_RESTARTS,
        ),
    )


def _is_isolated_mount(trial: Operation, mount: Mount) -> bool:
    """Return whether the mount reaches nothing outside the trial.

    A volume without a name may still bind a directory of the host, by its driver's options.
    """
    if mount.type != "volume":
        return mount.type == "tmpfs"
    if mount.source:
        return mount.source.endswith(trial.incoming(""))
    return not (mount.volume_options and mount.volume_options.driver_config)


def _list_copies(view: View, trial: Operation) -> dict[str, Service]:
    """Return the trial's services, by the names of their origins."""
    named = ((view.spec(item).labels.get(_ORIGIN_LABEL), item) for item in view.services().values())
    return {
        name: service
        for name, service in named
        if name and service.id == _make_service_id(trial.run, name)
    }


def judge(view: View, trial: Operation, owner: Service, now: Timestamp) -> Verdict:
    """Return how far the trial's services have come.

    Raises PreconditionError if a service with data does not run.  A service without data may need
    something that a trial withholds, so its failure is only a warning.
    """
    copies = _list_copies(view, trial)
    members = {trial.service, *trial.sharers}
    prefix = f"{view.spec(owner).labels.get(NAMESPACE_LABEL)}_"
    if members.isdisjoint(copies):
        raise PreconditionError("none of its services is a server that could be started")
    waiting = list[str]()
    warnings = []
    started_at = trial.since
    for name in sorted(copies, key=lambda name: (name not in members, name)):
        display_name = name.removeprefix(prefix)
        tasks = view.tasks_of(copies[name].id).values()
        ready_task = next((task for task in tasks if task.is_wanted and task.is_ready), None)
        if ready_task and now - ready_task.running_at >= _STEADY_TIME:
            if name in members:
                started_at = max(started_at, ready_task.running_at)
            continue
        is_late = now - trial.since > _START_TIMEOUT
        if name not in members and not waiting:
            is_late = now - started_at > _OTHERS_TIMEOUT
        if not (failure := _describe_failure(view, copies[name], is_late=is_late)):
            waiting.append(display_name)
        elif name in members:
            raise PreconditionError(
                f"{display_name}{_describe_withheld(view, name, copies)} {failure}"
            )
        else:
            warnings.append(f"{display_name} may need what a trial withholds, and {failure}")
    warnings += _describe_gaps(view, members, copies)
    return Verdict(f"watching {', '.join(waiting)}" if waiting else "", tuple(warnings))


def _describe_gaps(view: View, members: set[str], copies: Mapping[str, Service]) -> Iterator[str]:
    """Say what the trial has not shown of the services with data."""
    for spec in map(view.bound_spec, filter(None, map(view.service_named, sorted(members)))):
        if spec.name not in copies:
            yield f"{short_name(spec)} was not started: it is a one-shot, or uses another's network"
        elif not _has_check(spec):
            yield f"a healthcheck of {short_name(spec)} would show more than a start"


def _describe_withheld(view: View, name: str, copies: Mapping[str, Service]) -> str:
    """Return a clause that names the services and mounts which the trial has withheld, or "".

    Without them, a service may fail although its data is good.
    """
    if (origin := view.service_named(name)) is None:
        return ""
    spec = view.bound_spec(origin)
    mounted_targets = {mount.target for mount in view.bound_spec(copies[name]).mounts}
    withheld = [other for other in dependencies(spec) if other not in copies]
    needed = (mount for mount in spec.mounts if not is_store(mount.source))
    withheld += [mount.target for mount in needed if mount.target not in mounted_targets]
    return f", which had to do without {', '.join(withheld)}," if withheld else ""


def _has_check(spec: ServiceSpec) -> bool:
    container = spec.task_template.container_spec
    return bool(container and container.healthcheck) or bool(options.options_of(spec).ready)


def _describe_failure(view: View, service: Service, *, is_late: bool) -> str:
    """Return how the service has failed, or "" while it may still come up."""
    tasks = sorted(view.tasks_of(service.id).values(), key=lambda task: task.created_at)
    advice = f": see `swarmd service logs {service.name}`"
    if tasks and all(task.is_terminal and not task.is_wanted for task in tasks):
        return ending(tasks[-1]) + advice
    if not is_late:
        return ""
    cause = tasks[-1].status.full_error if tasks else ""
    return f"did not start ({cause})" if cause else f"did not become healthy{advice}"


def delete_services(view: View, trial: Operation) -> list[Change]:
    """Return the changes that remove the trial's services."""
    return [Delete(kind=Kind.SERVICE, id=item.id) for item in _list_copies(view, trial).values()]


def delete_unused_networks(view: View) -> Iterator[Change]:
    """Yield the changes that remove the networks of ended trials, after their last tasks."""
    for network in view.networks().values():
        run = network.spec.labels.get(OPERATION_LABEL)
        if not run or network.id != _make_network_id(run):
            continue
        attached = (
            item for stored in view.all_specs() for item in stored.spec.task_template.networks
        )
        if all(item.target != network.id for item in attached):
            yield Delete(kind=Kind.NETWORK, id=network.id)
