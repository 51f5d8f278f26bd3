"""`/services`: create, list, inspect, update, remove.

Besides checking and writing a spec, the handlers collect warnings for the client. A service's
protection is the backups and mirrors that `swarmd protect` has set up. Its last good version is the
latest version of its spec that was seen to work.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from swarmd.api import respond
from swarmd.api.access.grants import MANAGERS
from swarmd.api.access.ownership import sees
from swarmd.api.access.placement import ON_WORKERS
from swarmd.api.access.writes import as_written, check_kept_login, lock_out_warnings
from swarmd.api.cluster import Call, CallHandler
from swarmd.api.docker._copy_warnings import describe_copies, describe_stopping_first
from swarmd.api.listing import encoded_list
from swarmd.api.message import Request, Response
from swarmd.api.read import Filters, read_filters, read_json, read_object_version
from swarmd.api.writes import payload_refs as decide_payload_refs
from swarmd.api.writes import service as decide_service
from swarmd.api.writes._deployments import list_deployment_risks, read_origin
from swarmd.api.writes.following import check_followable, describe_retry, show_following
from swarmd.api.writes.quota import with_default_limits
from swarmd.api.writes.route_guards import check_guards_are_kept, check_sent_guards
from swarmd.dispatcher.control.crowding import (
    can_move_alone,
    get_limit,
    group_crowded,
    has_local_data,
)
from swarmd.dispatcher.control.jobs import is_before_its_first_run
from swarmd.dispatcher.control.kept_settings import (
    describe_kept_in_rollback,
    keep_project_home,
    restore_version,
)
from swarmd.dispatcher.control.migrations import list_data_warnings
from swarmd.dispatcher.control.published import (
    describe_displaced_routes,
    find_route_blockers,
    list_nodes_without_port,
    list_route_ports,
    name_nodes,
)
from swarmd.dispatcher.control.slots import Cleanliness, SlotKey, key_of
from swarmd.dispatcher.control.versions import canary_share, last_good, previous
from swarmd.dispatcher.scheduler.holders import must_stay_apart
from swarmd.errors import InvalidArgumentError, NotPermittedError, UnclassifiedError
from swarmd.lib.memo import Memo
from swarmd.model.containers.task_api import socket_warning
from swarmd.model.deployment.project import is_compose
from swarmd.model.names import NAMESPACE_LABEL, invented_name, short_image
from swarmd.model.routing.kept_access import Openings, describe_kept_access, take_openings
from swarmd.model.routing.route_guards import NO_GUARD, describe_openings, list_guard_warnings
from swarmd.model.routing.routes import AUTH, HTTP_PORT, HTTPS_PORT, ROUTE, with_traefik
from swarmd.model.sameness import is_equivalent
from swarmd.model.scheduling.autoscale import policy_of, scaled
from swarmd.model.scheduling.schedule import is_scheduled, schedule_of
from swarmd.model.service import Service, StoredSpec
from swarmd.model.settings import STICKY, autoscaled_hint
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.binding import Scope, bind_spec
from swarmd.model.storage.homes import describe_lost_protection
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.task import TaskState
from swarmd.model.validation.pitfalls import pitfalls
from swarmd.model.validation.spec_size import body_problem, size_problem
from swarmd.model.validation.validate import check_service, normalised
from swarmd.routes.auth_services import describe_auth_problem
from swarmd.routes.secrets import find_secret
from swarmd.stacks.convergence import judge_convergence
from swarmd.stacks.docker_socket import list_socket_warnings, with_docker_socket
from swarmd.stacks.former_images import ImageReturn, judge_image_return
from swarmd.stacks.kept_protection import (
    KEPT_LABELS,
    Kept,
    Origin,
    find_protected_stack,
    keep_omitted,
    keep_protection,
)
from swarmd.stacks.sources import describe_bypass
from swarmd.stacks.unchanged_files import describe_unchanged_files
from swarmd.store.find import find_service
from swarmd.store.view import View
from swarmd.wire.codec import parse, unknown_keys
from swarmd.wire.container import check_templates
from swarmd.wire.filters import SERVICE_KEYS, service_matches
from swarmd.wire.service import (
    SWAP_SINCE,
    ServiceCounts,
    ShownService,
    decode_spec,
    refuse_swap,
    shown,
    with_defaults,
)


class _Listed(msgspec.Struct):
    """A service as it was last listed, with the other records that the listing depends on."""

    shown: ShownService | None = None
    sources: list[object] = []


_last_listed: Memo[Service, _Listed] = Memo(lambda _: _Listed())


async def create(call: Call) -> Response:
    """Create a service (201).  Its id derives from the request id, so a retry is safe."""
    request = call.request
    sent = with_default_limits(call.view, _read_spec(request))
    protected, kept_warnings = _keep_protection(call, None, _apply_caller_rights(call, sent))
    # The check needs a name.  The final one is chosen in the write, where all other names are
    # known.
    name = protected.name or invented_name(call.request_id, 0)
    named = msgspec.structs.replace(protected, name=name)
    completed, omissions = _complete_and_check(call, call.view, None, named, Origin.UNKNOWN)
    spec = msgspec.structs.replace(completed, name=protected.name)
    # This is set if the spec returns to an older image, whose data a newer one may have migrated.
    image_return = judge_image_return(call.view, None, spec)
    file_labels = protected.labels if omissions else None
    await call.write(
        decide_service.create(
            call.request_id, spec, _registry_auth(request), file_labels=file_labels
        )
    )
    identity = decide_service.service_id(call.request_id)
    warnings = [*pitfalls(spec), *_describe_first_run(call, identity), *kept_warnings, *omissions]
    warnings += describe_copies(call.view, None, spec)
    warnings += _list_socket_warnings(call, None, spec)
    warnings += _list_limitations(call.view, None, spec)
    warnings += _describe_forward_auth(call, spec)
    warnings += list_guard_warnings(with_traefik(spec, call.view.cluster))
    if spec.constraints != sent.constraints:
        warnings.append(
            f"without the grant {MANAGERS}, {spec.name} gets the constraint {ON_WORKERS}"
        )
    risks = {}
    if image_return:
        warnings.append(image_return.warning)
        risks["Risks"] = _list_risks(image_return)
    return respond.json({"ID": identity, "Warnings": warnings or None, **risks}, status=201)


def _apply_caller_rights(call: Call, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec to store, which depends on who sent it.  Raises SwarmError.

    For any caller, this checks the swap settings, and decides what a mount of Docker's socket shows.
    A caller with limited rights is also refused unknown fields, and the use of a stored registry login
    for another repository.
    """
    template = spec.task_template
    has_mounts = template.container_spec and template.container_spec.mounts
    if has_mounts or (template.resources and spec.swap_settings):
        service = call.view.service_named(spec.name)
        stored = call.view.spec(service) if service else None
        _check_swap_version(call.request, stored, spec)
        spec = with_docker_socket(call.view, stored, spec, call.rights)
    caller = call.request.caller
    if caller is None or caller.rights.is_root:
        return spec
    if unknown := next(unknown_keys(parse(call.request.body or b"{}"), ServiceSpec), ""):
        raise NotPermittedError(
            f"{caller.name} may not set {unknown}, which swarmd does not know: leave it out"
        )
    if not _registry_auth(call.request):
        check_kept_login(call.view, spec, caller)
    # `as_written` fits the spec to the caller's grants.  For example, it adds a constraint that keeps
    # the tasks off the managers.
    return as_written(call.view, spec, caller)


def _check_swap_version(request: Request, stored: ServiceSpec | None, spec: ServiceSpec) -> None:
    """Refuse new swap settings from a client whose API version does not have them.

    Such a client may still send back the stored settings that it has read.
    """
    allowed_settings = (None, stored.swap_settings if stored else None)
    if request.version < SWAP_SINCE and spec.swap_settings not in allowed_settings:
        refuse_swap(parse(request.body))


def _keep_protection(call: Call, stored: ServiceSpec | None, sent: ServiceSpec) -> Kept:
    """Return the spec with the protection that its stack requires it to keep.

    A caller who does not see the stack must learn nothing about it.  Its spec stays unchanged, and
    the write refuses it.
    """
    stack = find_protected_stack(call.view, stored, sent)
    if not (stack and call.rights.sees(stack)):
        return Kept(sent)
    return keep_protection(call.view, stack, stored, sent)


def _complete_and_check(
    call: Call, view: View, service: Service | None, sent: ServiceSpec, origin: Origin
) -> Kept:
    """Return the spec with the guards, addresses and settings that it keeps.  Raises SwarmError."""
    stored = view.spec(service) if service else None
    if stored and not (_has_ports_or_settings(stored) or _has_ports_or_settings(sent)):
        _check_spec(sent, stored)
        return Kept(sent)
    sent, openings = _take_openings(call, stored, with_traefik(sent, view.cluster))
    stack = sent.labels.get(NAMESPACE_LABEL)
    if stack and not call.rights.sees(stack):  # the write refuses it, and nothing may be revealed
        _check_spec(sent, stored)
        return Kept(sent)
    spec, warnings = keep_omitted(view, service, sent, origin, openings)
    try:
        _check_spec(spec, stored)
    except InvalidArgumentError as error:
        if not warnings:
            raise
        _check_spec(sent, stored)  # an error of the sent spec itself comes first
        raise InvalidArgumentError(". ".join((str(error), *warnings))) from error
    if origin is not Origin.EDIT:
        check_guards_are_kept(view, stored, spec, openings)
    if service and origin is Origin.FILES and is_compose(spec):
        # The plan of `swarmd up` lists the manual settings itself.
        warnings = list(describe_kept_access(sent, spec))
    return Kept(spec, warnings)


def _has_ports_or_settings(spec: ServiceSpec) -> bool:
    """Whether the spec has anything that can be closed, kept or inherited."""
    return bool(spec.ports) or any(
        "swarmd." in key or "traefik." in key.lower() for key in spec.labels
    )


def _take_openings(
    call: Call, stored: ServiceSpec | None, sent: ServiceSpec
) -> tuple[ServiceSpec, Openings]:
    stack = sent.labels.get(NAMESPACE_LABEL, "")
    has_secret = sent.labels.get(AUTH) == NO_GUARD and (
        (stored is not None and stored.labels.get(AUTH) == NO_GUARD)
        or find_secret(call.view, stack, NO_GUARD) is not None
    )
    open_ports = call.request.query.get("openPorts", "")
    return take_openings(sent, open_ports, has_secret_named_none=has_secret)


def _list_socket_warnings(call: Call, old: ServiceSpec | None, new: ServiceSpec) -> list[str]:
    """Return the warnings about mounts of Docker's or swarmd's socket.

    `swarmd stack deploy` warns of new mounts itself, with their line numbers.
    """
    if not (new.task_template.container_spec and new.task_template.container_spec.mounts):
        return []

    def warnings(spec: ServiceSpec | None) -> set[str]:
        container = spec.task_template.container_spec if spec else None
        mounts = container.mounts if container else ()
        return {socket_warning(mount.source) for mount in mounts if mount.type == "bind"}

    added = [] if call.author.deployment else sorted(warnings(new) - warnings(old) - {""})
    return [*added, *list_socket_warnings(call.view, old, new)]


def _describe_forward_auth(call: Call, spec: ServiceSpec) -> Iterator[str]:
    if problem := describe_auth_problem(call.view, spec):
        yield f"{spec.name} has closed routes while {problem}"


def _list_limitations(view: View, old: ServiceSpec | None, new: ServiceSpec) -> Iterator[str]:
    """Warnings about a route, or more replicas, that will do less than they seem to."""
    if new.labels.get(ROUTE):
        # The warnings do not name the blocking services, because the caller may not see them.
        blockers = (
            view.spec(other) for other in find_route_blockers(view) if other.name != new.name
        )
        for port in (port for spec in (*blockers, new) for port in list_route_ports(spec)):
            yield (
                f"the routes of {new.name} are not answered on port {port} while a service "
                "publishes that port: see `swarmd route ls`"
            )
        for port in (HTTP_PORT, HTTPS_PORT):
            if nodes := list_nodes_without_port(view, port):
                yield (
                    f"the routes of {new.name} are not answered on port {port} of "
                    f"{name_nodes(nodes)}, where a service publishes that port: see `swarmd route ls`"
                )
    is_scaled_up = new.replicas > max(1, old.replicas if old else 0)
    service = (
        view.service_named(new.name) if old and is_scaled_up and STICKY not in new.labels else None
    )
    binding = view.binding_of(service) if service else None
    has_data = binding is not None and binding.scope in (Scope.SHARED, Scope.FIRST)
    if (
        binding
        and has_data
        and (binding.scope is Scope.FIRST or must_stay_apart(bind_spec(new, binding), new.replicas))
    ):
        yield (
            f"only the first replica of {new.name} has its data: the others get volumes of their "
            "own nodes, which are empty at first"
        )
    elif is_scaled_up and (has_data or new.labels.get(SHARED_HOME)) and len(view.nodes()) > 1:
        yield (
            f"all {new.replicas} replicas of {new.name} run on the node that has its data. To spread "
            "them, keep that data on shared storage, such as an NFS volume"
        )


def _describe_first_run(call: Call, identity: str) -> list[str]:
    """Tell the client of a scheduled job when it first runs, since nothing runs before then."""
    view = call.view
    service = view.service(identity)
    schedule = None if service is None else schedule_of(view.spec(service).labels)
    if service is None or service.job is None or schedule is None:
        return []
    due = schedule.next_after(service.job.started_at)
    if due is None:  # the zone's rules have changed, so that it skips all the times
        return [f"no run of {service.name} is due any more in {schedule.zone}: choose another hour"]
    due_text = schedule.told(due)
    return [
        f"the first run of {service.name} is due at {due_text}{_docker_wait_hint(call.request)}"
    ]


def _docker_wait_hint(request: Request) -> str:
    """Return a hint for the docker command, which does not know that a job may run later."""
    is_docker = request.header("User-Agent").startswith("Docker-Client/")
    return "; the docker command waits for it unless you add --detach" if is_docker else ""


async def inspect(call: Call) -> Response:
    """One service, by id, name or prefix of an id."""
    view = call.view
    service = find_service(view, call.request.params["id"])
    fill = call.request.flag("insertDefaults")
    return respond.encoded(_show_service(view, service, fill_defaults=fill).encoded())


async def list_(call: Call) -> Response:
    """List the services that match the filters, with task counts if requested."""
    filters = read_filters(call.request, SERVICE_KEYS)
    with_status = call.request.flag("status") and call.request.version >= (1, 41)
    return await encoded_list(_encode_matching(call, filters, with_status=with_status))


def _encode_matching(call: Call, filters: Filters, *, with_status: bool) -> Iterator[bytes | None]:
    view = call.view
    rights = call.rights

    def is_wanted(service: Service) -> bool:
        spec = view.spec(service)
        return sees(rights, "service", spec) and service_matches(service, spec, filters)

    wants_all = not (filters or rights.stacks)
    for service in _list_candidates(view, filters):
        if wants_all or is_wanted(service):
            yield _show_cached(view, service).encoded(
                counted(view, service) if with_status else None
            )
        else:
            yield None


def _list_candidates(view: View, filters: Filters) -> Iterable[Service]:
    """Return the services of the stack that the filters name, or else those with their prefixes."""
    for label in filters.get("label", ()):
        name, _, stack = label.partition("=")
        if name == NAMESPACE_LABEL and stack:
            return view.services_in(stack)
    ids, names = (tuple(filters.get(key) or ("",)) for key in ("id", "name"))
    services = view.services().values()
    return [one for one in services if one.id.startswith(ids) and one.name.startswith(names)]


def _show_cached(view: View, service: Service) -> ShownService:
    """Return the service as last listed, unless it, its specs or its networks have changed."""
    sources: list[object] = [*view.specs_of(service.id).values()]
    if service.virtual_ips:
        sources += [view.networks().get(vip.network_id) for vip in service.virtual_ips]
    last = _last_listed(service)
    if last.shown is None or last.sources != sources:
        last.sources = sources
        last.shown = _show_service(view, service)
    return last.shown


async def update(call: Call) -> Response:
    """Update a service's spec, unless it has changed since the client read it."""
    request = call.request
    version = read_object_version(request, "service")
    spec = _apply_caller_rights(call, with_default_limits(call.view, _read_spec(request)))
    is_rollback = _is_rollback(request)
    auth_from = _read_auth_source(request)
    view = call.view
    service = view.service_named(spec.name)
    if service and not sees(call.rights, "service", view.spec(service)):
        # The service was looked up by the name in the body, and not by the id in the path.  The
        # warnings below must reveal nothing about a service that the caller may not see, so we go
        # on as if there were none.  The write then refuses the spec for its name.
        service = None
    stored = view.spec(service) if service else None
    may_drop_protection = stored and not stored.labels.keys().isdisjoint(KEPT_LABELS)
    kept_warnings: Sequence[str] = ()
    if may_drop_protection:
        spec, kept_warnings = _keep_protection(call, stored, spec)
    replaces_tasks = not is_rollback and stored and stored.task_template != spec.task_template
    if stored and replaces_tasks:
        spec = keep_project_home(stored, spec)
    origin = read_origin(request)
    is_deployment = origin is Origin.FILES
    file_labels = spec.labels if is_deployment else None
    if not is_rollback:
        spec, omissions = _complete_and_check(call, view, service, spec, origin)
        kept_warnings = [*kept_warnings, *omissions]
    elif not size_problem(spec):  # the client sends the current spec, which may predate the limits
        check_service(spec, stored)
    warnings = (
        _describe_untried_previous(view, service)
        if is_rollback
        else [*pitfalls(spec), *_describe_ignored_replicas(view, service, spec), *kept_warnings]
    )
    rollback_target = previous(view, service) if service and is_rollback else None
    new = with_traefik(spec, view.cluster)
    if service and rollback_target:
        new = restore_version(view, service, rollback_target).spec
        warnings += list_data_warnings(view, service, rollback_target)
        warnings += describe_kept_in_rollback(rollback_target.spec, new)
        warnings += describe_unchanged_files(view, view.spec(service), new)
    image_return = judge_image_return(view, service, spec) if replaces_tasks else None
    if image_return:
        warnings.append(image_return.warning)
    if stored:
        warnings += _describe_change(call, view, service, stored, new)
    reference = request.params["id"]
    decide = (
        decide_service.roll_back(reference, version)
        if is_rollback
        else decide_service.update(
            reference,
            version,
            spec,
            _registry_auth(request),
            auth_from=auth_from,
            file_labels=file_labels,
        )
    )
    await call.write(decide)
    warnings += _describe_missing_run(call, service)
    if not (stored and is_deployment):
        return respond.json({"Warnings": warnings or None})
    risks = [*list_deployment_risks(view, stored, new), *_list_risks(image_return)]
    return respond.json({"Warnings": warnings or None, "Risks": risks})


def _read_auth_source(request: Request) -> str:
    auth_from = request.query.get("registryAuthFrom", "") or "spec"
    if auth_from not in ("spec", "previous-spec"):
        raise UnclassifiedError("unsupported registryAuthFrom value")
    return auth_from


def _list_risks(image_return: ImageReturn | None) -> list[str]:
    return [image_return.warning] if image_return and image_return.is_risk else []


def _describe_change(
    call: Call, view: View, service: Service | None, stored: ServiceSpec, new: ServiceSpec
) -> list[str]:
    """The warnings about an update or a rollback that follow from both specs."""
    warnings = list[str]()
    has_settings = stored.has_settings or new.has_settings
    if has_settings or stored.reads_traefik:
        warnings += describe_openings(stored, new)
    warnings += list_guard_warnings(new)
    if has_settings:
        warnings += describe_retry(service, new)
        warnings += describe_copies(view, stored, new)
    warnings += lock_out_warnings(view, stored, new)
    if service and not is_equivalent(stored, new):
        warnings += describe_stopping_first(view, service, new)
    if service and get_limit(new) not in (0, get_limit(stored)):
        warnings += _describe_crowding(view, service, get_limit(new))
    if new.endpoint_spec and new.endpoint_spec.ports:
        warnings += describe_displaced_routes(view, new)
    warnings += _list_socket_warnings(call, stored, new)
    if has_settings:
        warnings += _describe_forward_auth(call, new)
    if has_settings or new.name in view.bindings():
        warnings += _list_limitations(view, stored, new)
    if has_settings:
        warnings += describe_bypass(view, stored, new, call.request.query.get("source", ""))
    return warnings


def _describe_crowding(view: View, service: Service, limit: int) -> list[str]:
    """A warning if a new limit cannot take replicas off a node together with their data."""
    tied = (
        task
        for task in view.tasks_of(service.id).values()
        if task.is_active and has_local_data(view, service, task)
        if not can_move_alone(view, service, task.slot)
    )
    if not group_crowded(tied, limit):
        return []
    return [
        (
            f"the limit of {limit} per node moves no running replica of {service.name} away from "
            "its data, but a replica that is replaced may have to start without it. To spread "
            "them, keep that data on shared storage, such as an NFS volume"
        )
    ]


def _describe_untried_previous(view: View, service: Service | None) -> list[str]:
    """A warning for a client that rolls back to a spec which has never worked."""
    if service is None:
        return []
    previous_version = previous(view, service)
    good_version = last_good(view, service)
    if not (previous_version and good_version and previous_version.is_untried) or is_scheduled(
        previous_version.spec.labels
    ):
        return []
    warning = (
        f"the previous spec of {service.name} has never worked. To return to the last one that did "
        f"({short_image(good_version.spec.image)}): "
        f"swarmd service rollback --last-good {service.name}"
    )
    return [warning]


async def roll_back(call: Call) -> Response:
    """Return a service to its last good version."""
    version = read_object_version(call.request, "service")
    service = find_service(call.view, call.request.params["id"])
    good_version = last_good(call.view, service)
    warnings = list(list_data_warnings(call.view, service, good_version))
    if good_version:
        restored = restore_version(call.view, service, good_version).spec
        warnings += describe_kept_in_rollback(good_version.spec, restored)
        warnings += describe_lost_protection(call.view.spec(service), restored)
        warnings += describe_displaced_routes(call.view, restored)
        warnings += describe_unchanged_files(call.view, call.view.spec(service), restored)
    await call.write(decide_service.return_to_last_good(service.id, version))
    return respond.json({"Warnings": warnings or None})


async def progress(call: Call) -> Response:
    """Report whether a service has converged."""
    now = await call.time()
    view = call.view
    since = call.request.query.get("since", "0")
    if not re.fullmatch("[0-9]{1,19}", since):
        raise InvalidArgumentError("invalid since: give the Version of an earlier answer")
    service = find_service(view, call.request.params["id"])
    return respond.json(judge_convergence(view, service, now, int(since)))


async def versions(call: Call) -> Response:
    """A service's current, previous and last good version; null for one that it lacks."""
    view = call.view
    service = find_service(view, call.request.params["id"])
    stored_versions = {
        "Current": view.current(service),
        "Previous": previous(view, service),
        "LastGood": last_good(view, service),
    }
    shown_versions = {
        name: stored and _describe_version(stored) for name, stored in stored_versions.items()
    }
    return respond.json(shown_versions | show_following(service))


def _describe_version(stored: StoredSpec) -> Mapping[str, object]:
    return {
        "Number": stored.version,
        "Image": stored.spec.image,
        "Digest": stored.digest,
        "LocalImages": stored.local_images,
        "HasWorked": None if stored.proven_at is None else bool(stored.proven_at),
    }


def _describe_missing_run(call: Call, before: Service | None) -> list[str]:
    """Warn the client if a job has no schedule and waits to be run by hand."""
    service = call.view.service(before.id) if before and before.job else None
    if not (service and service.job and service.job.awaits_run):
        return []
    run = f"`swarmd service run {service.name}`"
    return [f"the job has no schedule: nothing runs until {run}{_docker_wait_hint(call.request)}"]


def _describe_ignored_replicas(view: View, service: Service | None, sent: ServiceSpec) -> list[str]:
    """A warning for a client that tries to scale an autoscaled service."""
    if not (service and policy_of(view.spec(service)) and policy_of(sent)):
        return []
    is_redeployed = NAMESPACE_LABEL in sent.labels and sent.replicas == view.spec(service).replicas
    if is_redeployed or sent.replicas == scaled(service, view.spec(service)).replicas:
        return []
    return [f"the number of replicas is ignored: {autoscaled_hint(service.name)}"]


def _is_rollback(request: Request) -> bool:
    match request.query.get("rollback", ""):
        case "" | "none":
            return False
        case "previous":
            return True
        case other:
            raise UnclassifiedError(f"unrecognized rollback option {other}")


async def remove(call: Call) -> Response:
    """Remove a service at once.  Its tasks stop afterwards."""
    await call.write(decide_service.remove(call.request.params["id"]))
    return respond.empty()


HANDLERS: Mapping[str, CallHandler] = {
    "service_list": list_,
    "service_create": create,
    "service_inspect": inspect,
    "service_update": update,
    "service_remove": remove,
    "service_rollback": roll_back,
    "service_progress": progress,
    "service_versions": versions,
}


def _read_spec(request: Request) -> ServiceSpec:
    version = request.version

    def read(body: bytes) -> ServiceSpec:
        if problem := body_problem(body):
            raise InvalidArgumentError(problem)
        return normalised(decode_spec(body, version))

    return read_json(request, read, None) or read(b"{}")


def _check_spec(spec: ServiceSpec, stored: ServiceSpec | None) -> None:
    check_service(spec, stored)
    decide_payload_refs.check_form(spec)
    check_followable(spec)
    check_templates(spec)
    check_sent_guards(stored, spec)


def _registry_auth(request: Request) -> str:
    """Return the registry login as it came, in base64.  Agents pass it on to their engines."""
    return request.header("X-Registry-Auth")


def _show_service(view: View, service: Service, *, fill_defaults: bool = False) -> ShownService:
    # A stopped service still shows its replicas, because clients send this spec back in updates.
    spec = scaled(service, view.spec(service))
    previous_version = previous(view, service)
    return shown(
        service,
        with_defaults(spec) if fill_defaults else spec,
        None if previous_version is None else previous_version.spec,
        view.networks(),
    )


def counted(view: View, service: Service) -> ServiceCounts:
    """Count a service's running and desired tasks, and a job's completed slots."""
    if service.job is None:
        return _count_serving(view, service)
    cleanliness = Cleanliness(view, service)
    tasks = [task for task in view.tasks_of(service.id).values() if cleanliness.is_clean(task)]
    done = {key_of(task) for task in tasks if task.has_completed}
    remaining = {key_of(task) for task in tasks if task.is_wanted} - done
    failed = {key_of(task) for task in tasks if task.has_failed}
    mode = view.spec(service).mode.replicated_job
    return ServiceCounts(
        running_tasks=sum(task.is_running and task.is_wanted for task in tasks),
        desired_tasks=len(remaining) if mode is None else mode.max_concurrent or 0,
        completed_tasks=len(done),
        job_state=_job_state(view, service, failed - done, remaining) or msgspec.UNSET,
    )


def _job_state(view: View, service: Service, failed: set[SlotKey], remaining: set[SlotKey]) -> str:
    if is_before_its_first_run(view, service):
        return "not run yet"
    if failed:
        return "retrying" if failed <= remaining else "failed"
    return ""


def _count_serving(view: View, service: Service) -> ServiceCounts:
    """Count the running and the desired tasks of a service that is not a job.

    For a replicated service, the desired number is its number of slots.  A global service has no such
    number (`slots` is None).  For it, we count the tasks that should run, except those on nodes that
    are down and whose hosts do not answer either.
    """
    running = 0
    on_serving_nodes = 0
    for task in view.tasks_of(service.id).values():
        if task.desired_state is not TaskState.RUNNING:
            continue
        running += task.is_running
        node = view.node(task.node_id)
        on_serving_nodes += node is not None and node.may_serve
    slots = view.scaled_spec(service).slots
    share = canary_share(view, service)
    binding = view.binding_of(service)
    return ServiceCounts(
        running_tasks=running,
        desired_tasks=on_serving_nodes if slots is None else slots,
        data_owner=(binding.owner or service.name)
        if binding and binding.scope is not Scope.NONE
        else msgspec.UNSET,
        missing_metric=(service.scaling and service.scaling.problem) or msgspec.UNSET,
        canary_share=msgspec.UNSET if share is None else share,
    )
