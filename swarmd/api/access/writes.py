"""Checks that a caller may make the changes of a write, whichever request produced them.

Updates, rollbacks, runs, plans and restores all end as changes, so none of them can miss the check.
A kind of change that is not known here is refused. A grant is a permission beyond the caller's own
stacks, such as `port=443`, and a need is a field of a spec with the grant that allows it.

A stack's services share volumes, secrets and networks, and the leader rolls them back by itself.
Whoever changes one part of a stack must therefore have the grants for every spec that runs in the
stack, or that a rollback may run again. This module does no I/O.
"""

import shlex
from collections.abc import Iterable, Iterator, Sequence
from typing import NoReturn

from msgspec.structs import replace

from swarmd.api.access import admission, placement
from swarmd.api.access._routine import is_routine
from swarmd.api.access.admission import Need
from swarmd.api.access.grants import MANAGERS, covers
from swarmd.api.access.ownership import Spec, stack_of, stack_of_name
from swarmd.api.writes import swarm_secrets
from swarmd.dispatcher.control.kept_settings import restore_version
from swarmd.dispatcher.control.logins import login_for
from swarmd.dispatcher.control.versions import last_good, list_failed_releases, previous, way_back
from swarmd.dispatcher.swarm_logins import repository_of
from swarmd.errors import BadRequestError, NotPermittedError
from swarmd.model.grant_advice import advise_granting
from swarmd.model.ids import NodeID
from swarmd.model.names import NAMESPACE_LABEL, registry_of
from swarmd.model.need_words import describe_need
from swarmd.model.network import Network
from swarmd.model.node import Node, Role
from swarmd.model.payload import Payload
from swarmd.model.scheduling.constraints import parse, placement_excess
from swarmd.model.service import Service, StoredSpec
from swarmd.model.settings import BACKUP, home_service
from swarmd.model.spec import (
    ContainerSpec,
    Mount,
    Placement,
    Replicated,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from swarmd.model.storage.homes import SlotRecord, describe_lost_copies
from swarmd.model.storage.operation import Action, Operation
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import MIRROR, PROTECTED
from swarmd.model.task import Task
from swarmd.model.user import Caller, UserRole
from swarmd.ports import Timestamp
from swarmd.routes.secrets import find_secret, named_secrets
from swarmd.stacks.content import KINDS, by_id, forked, live, members
from swarmd.stacks.kept_protection import find_inherited_home
from swarmd.stacks.uploads import is_upload
from swarmd.store import entry
from swarmd.store.entry import Change, Kind
from swarmd.store.rows import ROW_OF_PUT
from swarmd.store.view import View
from swarmd.store.volume_records import list_kept_names
from swarmd.volumes.lookups import homes_of
from swarmd.volumes.scratch import scratch_id

#: A refusal with more fields than this names each grant only once.  The command line builds its
#: advice from the refusal's lines.
_MAX_FIELDS = 12
_MAX_GRANTS = 200
#: The most objects that a limited caller may have in one stack.  All stacks share the swarm's
#: ports, subnets and memory.
MOST_OBJECTS = {Kind.SERVICE: 500, Kind.NETWORK: 50, Kind.SECRET: 200, Kind.CONFIG: 200}
#: The most ports of one stack whose numbers the swarm chooses.
MOST_CHOSEN_PORTS = 100
#: The most uploaded files of each kind, in addition to MOST_OBJECTS.  Each kept version of a
#: service may have different files.
MAX_UPLOADS = 1000


def check_changes(
    view: View, changes: Sequence[Change], now: Timestamp, caller: Caller | None
) -> Sequence[Change]:
    """Return the changes if the caller may make them all.  Raises NotPermittedError."""
    if caller is not None and not caller.rights.is_root and changes:
        _Check(view, forked(view, changes, now), caller).changes(changes)
    return changes


def check_own_needs(
    view: View, changes: Sequence[Change], now: Timestamp, caller: Caller | None
) -> Sequence[Change]:
    """Check as `check_changes` does, but ignore what the stack's deployed services need.

    Never use this for a real write.
    """
    if caller is not None and not caller.rights.is_root and changes:
        _Check(view, forked(view, changes, now), caller, checks_deployed=False).changes(changes)
    return changes


def check_exec(view: View, task: Task, caller: Caller) -> None:
    """Raises NotPermittedError unless the caller could have deployed the task where it runs."""
    _Check(view, view, caller).task(task)


def check_volume(view: View, volume: str, node: Node, caller: Caller | None) -> None:
    """Raises NotPermittedError unless the caller could deploy the volume's stack on that node."""
    if caller is not None and not caller.rights.is_root:
        _Check(view, view, caller).check_volume(volume, node)


def check_constraints(
    view: View, service: str, constraints: tuple[str, ...], caller: Caller | None
) -> None:
    """Raises a SwarmError unless the caller could give these constraints to that service."""
    if excess := placement_excess(constraints):
        raise BadRequestError(excess)
    for constraint in constraints:
        parse(constraint)
    if caller is not None and not caller.rights.is_root:
        _Check(view, view, caller).check_constraints(service, constraints)


def as_written(view: View, spec: ServiceSpec, caller: Caller) -> ServiceSpec:
    """Return the spec to store for a caller's request.

    It is restricted to the caller's grants, unless the request only scales or restarts.
    """
    rights = caller.rights
    service = view.service_named(spec.name)
    if rights.role is not UserRole.DEPLOY or (service and is_routine(view.spec(service), spec)):
        return spec
    spec = admission.with_safe_binds(spec, rights)
    return spec if covers(rights.grants, MANAGERS) else placement.confined(spec)


def lock_out_warnings(view: View, old: ServiceSpec, new: ServiceSpec) -> list[str]:
    """Warn an administrator whose update drops the constraint that the stack's deployers need."""
    if not placement.is_confined(old) or placement.is_confined(new) or view.cluster is None:
        return []
    users = view.cluster.users
    tokens = view.cluster.tokens
    everybody = [
        *((user.name, user.rights) for user in users),
        *((token.name, token.rights) for token in tokens),
    ]
    names = [
        name
        for name, rights in everybody
        if rights and rights.role is UserRole.DEPLOY and rights.owns(stack_of(new))
        if MANAGERS not in rights.grants
    ]
    warning = (
        f"{new.name} may now run on managers, so {', '.join(names)} can no longer deploy its stack: "
        f"give it the constraint {placement.ON_WORKERS} again"
    )
    return [warning] if names else []


def check_kept_login(view: View, spec: ServiceSpec, caller: Caller) -> None:
    """Raise NotPermittedError if the service's stored login would pull from a new repository.

    The registry login may be somebody else's, and may reach images that the caller must not get.
    """
    service = view.service_named(spec.name)
    if service is None or not caller.rights.sees(stack_of(view.spec(service))):
        return
    has_login = login_for(view, service, registry_of(spec.image))
    if has_login and not has_repository(view, service, spec.image):
        raise NotPermittedError(
            f"{caller.name} may not use the stored registry login of {service.name} for another "
            "repository: send a login with --with-registry-auth"
        )


def has_repository(view: View, service: Service, image: str) -> bool:
    """Whether a kept version of the service has an image of the same repository."""
    versions = view.specs_of(service.id).values()
    return repository_of(image) in {repository_of(stored.spec.image) for stored in versions}


class _Check:
    """Checks one caller's write, given the states before and after it."""

    def __init__(
        self, before: View, after: View, caller: Caller, *, checks_deployed: bool = True
    ) -> None:
        self._before = before
        self._after = after
        self._checks_deployed = checks_deployed
        self._name = caller.name
        self._rights = caller.rights
        #: The stacks for which the caller was already found to have all grants.
        self._cleared_stacks: set[str] = set()

    def changes(self, changes: Sequence[Change]) -> None:
        """Check each change."""
        scratch_service_ids = {
            scratch_id(change.record)
            for change in changes
            if isinstance(change, entry.PutOperation)
        }
        for change in changes:
            if not isinstance(change, entry.Delete):
                self._check_put(change)
            elif change.kind in KINDS:
                if change.id not in scratch_service_ids and (
                    old := by_id(self._before, change.kind, change.id)
                ):
                    self._require_deploy(change.kind, old.spec)
                    self._check_removal(change.kind, old.spec)
                    self._check_secret_users(change.kind, old.spec)
            elif change.kind is Kind.LOSS:
                self._check_loss(self._before.losses()[change.id])
            elif change.kind not in (Kind.SPEC, Kind.PLAN):  # these only follow from other changes
                self._refuse(f"remove a {change.kind}", UserRole.ADMINISTER)

    def _check_put(self, change: Change) -> None:
        match change:
            case entry.PutSpec():
                self._check_spec(change.record)
            case entry.PutService():
                self._check_service(change.record)
            case entry.PutNetwork():
                self._check_network(change.record)
            case entry.PutSecret() | entry.PutConfig():
                self._check_payload(ROW_OF_PUT[type(change)].kind, change.record)
            case entry.PutNode():
                self._check_node(change.record)
            case entry.PutOperation():
                self._check_operation(change.record)
            case (
                entry.PutLoss()
                | entry.PutFailover()
                | entry.PutMirror()
                | entry.PutVolume()
                | entry.PutSlotVolumes()
            ):
                self._check_loss(change.record)
            case entry.PutStackRevision() | entry.PutPlan() if self._rights.owns(
                change.record.stack
            ):
                pass
            case entry.PatchTask(desired_state=None, status=None):
                pass  # such a change only adds an `exec` to the history
            case _:
                self._refuse("make this change", UserRole.ADMINISTER)

    # ---- services

    def _check_spec(self, stored: StoredSpec) -> None:
        """Check a written spec version, which is either new or a known one with other replicas."""
        spec = stored.spec
        service = self._before.service(stored.service_id)
        if service is not None:
            known_version = self._before.stored_spec(service.id, stored.version)
            old = known_version.spec if known_version else self._before.spec(service)
            if is_routine(old, spec) or self._is_restored(service, stored):
                return
            self._require_deploy(Kind.SERVICE, old)
        self._require_deploy(Kind.SERVICE, spec)
        view = self._after
        rights = self._rights
        needs = [
            *self._new_object_needs(Kind.SERVICE, spec),
            *admission.service_needs(view, rights, spec),
            *admission.name_needs(view, rights, spec),
            *placement.placement_needs(view, spec),
        ]
        # A backup runs commands on the node with the data, and a mirror copies from that node.
        if spec.labels.get(BACKUP) or spec.labels.get(MIRROR):
            for node_id in self._list_data_nodes(spec):
                needs += self._node_needs(node_id)
        stack_specs = map(view.spec, view.services_in(stack_of(spec)) if spec.ports else ())
        ports = (port for stack_spec in stack_specs for port in stack_spec.ports)
        if sum(not port.published_port for port in ports) > MOST_CHOSEN_PORTS:
            needs.append(
                Need(f"EndpointSpec.Ports (over {MOST_CHOSEN_PORTS} without a number)", "")
            )
        self._require(f"service {spec.name}", needs)

    def _list_data_nodes(self, spec: ServiceSpec) -> list[NodeID]:
        """Return the nodes that have the service's data.

        A renamed service inherits the node of its former name (its home) only after this check, so
        that node is included too.
        """
        view = self._after
        node_ids = [
            node.id for node in view.nodes().values() if spec.name in map(home_service, node.homes)
        ]
        if inherited := find_inherited_home(self._before, spec):
            node_ids.append(inherited)
        for name in list_kept_names(view, spec, 1, None):
            node_ids += [
                record.node_id
                for record in view.volumes_named(name)
                if record.node_id and record.stack in ("", stack_of(spec))
            ]
        return list(dict.fromkeys(node_ids))

    def _is_restored(self, old: Service, stored: StoredSpec) -> bool:
        """Whether this is the new version that a service's rollback makes of an earlier one."""
        service = self._after.service(old.id)
        status = service.update_status if service else None
        if not (service and status and status.state.is_rollback):
            return False
        view = self._before
        rollback_targets = (previous(view, old), last_good(view, old), way_back(view, old))
        return stored.version == service.spec_version and any(
            restore_version(view, old, target) == stored
            for target in filter(None, rollback_targets)
        )

    def _check_service(self, service: Service) -> None:
        """Check a change of a service's record, such as a rollback.

        If the earlier spec needs a grant that the current spec does not, the caller must have it.
        A rollback that weakens the protection of the service's data needs the role `deploy`.
        """
        old = self._before.service(service.id)
        if old is None:
            return
        current = self._before.spec(old)
        if not self._rights.sees(stack_of(current)):
            self._refuse_stack(Kind.SERVICE, current)
        earlier = self._before.stored_spec(service.id, service.spec_version)
        written = self._after.stored_spec(service.id, service.spec_version)
        if earlier is None and written and self._is_restored(old, written):
            earlier = written
        if earlier is None or earlier.spec is current:
            return
        is_weakened = current.labels.get(PROTECTED) and (
            not earlier.spec.labels.get(PROTECTED)
            or any(describe_lost_copies(current, earlier.spec))
        )
        if is_weakened and not self._rights.role.includes(UserRole.DEPLOY):
            self._refuse(f"end a protection by rolling back {service.name}", UserRole.DEPLOY)
        if not (self._rights.stacks or self._rights.role is UserRole.DEPLOY):
            return
        if not self._rights.sees(stack_of(earlier.spec)):
            self._refuse_stack(Kind.SERVICE, earlier.spec)
        view = self._after
        rights = self._rights
        current_needs = admission.service_needs(view, rights, current)
        current_grants = {need.grant for need in current_needs if need.grant}
        needs = [
            need
            for need in admission.service_needs(view, rights, earlier.spec)
            if need.grant not in current_grants
        ]
        if placement.is_confined(current) and not placement.is_confined(earlier.spec):
            needs += placement.placement_needs(view, earlier.spec)
        self._require(f"the earlier spec of service {service.name}", needs)

    def _stack_needs(self, stack: str) -> Iterator[Need]:
        """Yield the needs of the specs that the stack runs, or that a failed update returns to."""
        view = self._before
        for service in view.services_in(stack):
            tasks = view.tasks_of(service.id).values()
            last_good_spec = last_good(view, service)
            versions = {
                service.spec_version,
                *(task.spec_version for task in tasks if not task.is_terminal),
            }
            versions.update(stored.version for stored in list_failed_releases(view, service))
            if last_good_spec:
                versions.add(last_good_spec.version)
            for version in sorted(versions):
                spec = view.specs_of(service.id)[version].spec
                needs = [*admission.service_needs(view, self._rights, spec)]
                if not placement.is_confined(spec):
                    needs += placement.placement_needs(view, spec)
                for field, grant, is_dangling in needs:
                    if not is_dangling:
                        yield Need(f"{service.name}: {describe_need(field, grant)}", grant)

    def task(self, task: Task) -> None:
        """Check that the caller may run a command in the task."""
        spec = self._before.spec_of(task)
        self._require_deploy(Kind.SERVICE, spec)
        needs = admission.service_needs(self._before, self._rights, spec)
        self._require(f"a command in {spec.name}", [*needs, *self._node_needs(task.node_id)])

    def _node_needs(self, node_id: str) -> Iterator[Need]:
        node = self._before.node(node_id)
        if node is not None and Role.MANAGER in (node.role, node.spec.role):
            yield Need(f"node {node.hostname}", MANAGERS)

    # ---- other objects

    def _new_object_needs(self, kind: Kind, spec: Spec) -> Iterator[Need]:
        if live(self._before, (kind, spec.name)) is not None:
            return
        yield from admission.object_needs(self._before, self._rights, kind, spec)
        stack = stack_of(spec)
        is_file = is_upload(stack, (kind, spec.name))
        limit = MAX_UPLOADS if is_file else MOST_OBJECTS[kind]
        if kind is Kind.SERVICE:  # services of one-off commands count too
            count = len(self._after.services_in(stack_of(spec)))
        else:
            keys = members(self._after, stack)
            count = sum(key[0] == kind and is_upload(stack, key) == is_file for key in keys)
        if count > limit:
            yield Need(f"a stack with over {limit} {kind}s", "")

    def _check_network(self, network: Network) -> None:
        old = self._before.network(network.id)
        if old is not None and old.spec == network.spec:
            return  # only the record of allocations changes, as in the ingress network
        self._require_deploy(Kind.NETWORK, network.spec)
        new_object_needs = self._new_object_needs(Kind.NETWORK, network.spec)
        self._require(
            f"network {network.spec.name}",
            [*new_object_needs, *admission.network_needs(network.spec)],
        )

    def _check_payload(self, kind: Kind, payload: Payload) -> None:
        """Check a written secret or config.

        New data reaches the tasks of all services that use it, and may be a program.  So the caller
        must be able to deploy those services.
        """
        spec = payload.spec
        view = self._after
        if old := live(self._before, (kind, spec.name)):
            self._require_deploy(kind, old.spec)
            self._check_removal(kind, old.spec)
        self._require_deploy(kind, spec)
        service_ids = {
            key[0] for identity in view.revisions(payload) for key in view.users(identity)
        }
        for service in filter(None, map(view.service, sorted(service_ids))):
            self._require_deploy(Kind.SERVICE, view.spec(service))
        self._check_secret_users(kind, spec)
        needs = [*self._new_object_needs(kind, spec), *admission.payload_needs(spec)]
        self._require(f"{kind} {spec.name}", needs)

    def _check_secret_users(self, kind: Kind, spec: Spec) -> None:
        """Check a change of a secret against the settings and routes that find it by name.

        A route counts if its name resolves to this secret either before or after the write.
        """
        after = self._after
        if kind is not Kind.SECRET:
            return
        if swarm_secrets.is_named(after, spec.name):
            what = f"change secret {spec.name}, which the swarm's settings name"
            self._refuse(what, UserRole.ADMINISTER)
        for service in after.services().values():
            resolved_secrets = (
                find_secret(view, stack_of(stored.spec), name)
                for stored in after.specs_of(service.id).values()
                for _, name in named_secrets(stored.spec)
                for view in (self._before, after)
            )
            if any(member and member.spec.name == spec.name for member in resolved_secrets):
                self._require_deploy(Kind.SERVICE, after.spec(service))

    def _check_removal(self, kind: Kind, spec: Spec) -> None:
        """Check the needs that a stack's routes would gain without this secret.

        Without the secret `shop_tls`, the routes of `shop` would get anybody's secret `tls`.
        """
        before = self._before
        after = self._after
        needs_of = admission.route_secret_needs
        if kind is not Kind.SECRET:
            return
        for service in after.services_in(stack_of(spec)):
            for version, stored in after.specs_of(service.id).items():
                earlier_needs = set(needs_of(before, self._rights, stored.spec))
                needs = [
                    need
                    for need in needs_of(after, self._rights, stored.spec)
                    if need not in earlier_needs
                    and (version == service.spec_version or not need.is_dangling)
                ]
                what = f"service {service.name} without secret {spec.name}"
                self._require(what, needs, "Remove that label first, or ask")

    def _check_node(self, node: Node) -> None:
        old = self._before.node(node.id)
        if old is None or replace(node.spec, availability=old.spec.availability) != old.spec:
            self._refuse("change more of a node than its availability", UserRole.ADMINISTER)

    def _check_operation(self, operation: Operation) -> None:
        view = (
            self._after if operation.is_undo else self._before
        )  # an undo may recreate the service
        service = view.service_named(operation.service)
        if service is not None:
            self._require_deploy(Kind.SERVICE, view.spec(service))
        if operation.is_unmounted:
            volume = operation.volumes[0].name
            self._check_unmounted_volume(f"the {operation.title}", operation.service, volume)
        elif service is None:
            self._refuse(f"change the {operation.title}", UserRole.ADMINISTER)
        if not operation.has_ended:
            homes = homes_of(self._before, operation.service, operation.slot)
            # Moving data away from a manager needs no grant.  Other operations there need one.
            nodes = [
                operation.node_id,
                *(home.id for home in homes if operation.action is not Action.MOVE),
            ]
            needs = [need for node_id in nodes for need in self._node_needs(node_id)]
            self._require(f"the {operation.title}", needs)

    def _check_unmounted_volume(self, what: str, service: str, volume: str) -> None:
        """The caller must be able to deploy a service of that name which mounts the volume."""
        mount = Mount(type="volume", source=volume, target="/data")
        spec = self._make_stand_in(service, mounts=(mount,))
        self._require_deploy(Kind.SERVICE, spec)
        needs = admission.service_needs(self._before, self._rights, spec)
        self._require(what, (Need(f"volume {volume}", need.grant) for need in needs))

    def check_volume(self, volume: str, node: Node) -> None:
        """Check that the caller may read the files of a stack's volume."""
        what = f"the files of volume {volume}"
        self._check_unmounted_volume(what, volume, volume)
        self._require(what, self._node_needs(node.id))

    def check_constraints(self, service: str, constraints: tuple[str, ...]) -> None:
        """Check the choice of nodes for a service that need not exist."""
        spec = self._make_stand_in(service, constraints=constraints)
        needs = admission.find_constraint_needs(self._before, self._rights, spec)
        self._require("these constraints", needs)

    def _make_stand_in(
        self, name: str, *, mounts: tuple[Mount, ...] = (), constraints: tuple[str, ...] = ()
    ) -> ServiceSpec:
        """Make a minimal spec, so that mounts or constraints can be checked as a service's."""
        stack = stack_of_name(self._before, name, self._rights.stacks) or name.rpartition("_")[0]
        return ServiceSpec(
            name=name,
            labels={NAMESPACE_LABEL: stack},
            mode=ServiceMode(replicated=Replicated()),
            task_template=TaskSpec(
                force_update=0,
                container_spec=ContainerSpec(mounts=mounts),
                placement=Placement(constraints=constraints),
            ),
        )

    def _check_loss(self, record: SlotRecord | VolumeRecord) -> None:
        """Check that the caller may give data up.

        The caller must be able to deploy the data's services, in the stack that owns the data.
        """
        if isinstance(record, VolumeRecord):
            subject = record.name
            owner = record.stack
            names = [*map(home_service, record.homes)]
        else:
            subject = record.subject
            owner = ""
            names = [record.service]
        specs = map(self._before.spec, filter(None, map(self._before.service_named, names)))
        if not (owned := [spec for spec in specs if owner in ("", stack_of(spec))]):
            self._refuse(f"give up the data of {subject}", UserRole.ADMINISTER)
        for spec in owned:
            self._require_deploy(Kind.SERVICE, spec)

    # ---- refusals

    def _require_deploy(self, kind: Kind, spec: Spec) -> None:
        """Raise NotPermittedError unless the caller may deploy the object's stack."""
        if not self._rights.role.includes(UserRole.DEPLOY):
            self._refuse(f"do more than scale, restart or roll back {spec.name}", UserRole.DEPLOY)
        if not self._rights.owns(stack := stack_of(spec)):
            self._refuse_stack(kind, spec)
        if self._checks_deployed and stack not in self._cleared_stacks:
            remedy = "Ask an administrator to change those services, in their file too, or"
            self._require(f"what is deployed in stack {stack}", self._stack_needs(stack), remedy)
            self._cleared_stacks.add(stack)

    def _refuse_stack(self, kind: Kind, spec: Spec) -> NoReturn:
        stacks = self._rights.stacks
        allowed_stacks = f"the stack {' or '.join(stacks)}" if stacks else "a stack"
        raise NotPermittedError(
            f"{self._name} may change only objects of {allowed_stacks}, and {kind} {spec.name} is "
            "not in it"
            + (
                f": a new one needs --label {NAMESPACE_LABEL}={(*stacks, 'STACK')[0]}"
                if not stack_of(spec)
                else ""
            )
        )

    def _refuse(self, what: str, role: UserRole) -> NoReturn:
        raise NotPermittedError(f"{self._name} may not {what}: that needs the role {role.value}")

    def _require(
        self, what: str, needs: Iterable[Need], remedy: str = "Do without it, or ask"
    ) -> None:
        """Raise NotPermittedError, naming the missing grants, unless all needs are covered."""
        lacking = [need for need in needs if not covers(self._rights.grants, need.grant)]
        if len(set(lacking)) > _MAX_FIELDS:
            lacking = list({need.grant: need for need in lacking}.values())
        described_needs = dict.fromkeys(
            (describe_need(field, grant), grant) for field, grant, _ in lacking
        )
        lines = [
            f"\n  {subject} needs the grant {shlex.quote(grant)}"
            if grant
            else f"\n  {subject} needs the role administer"
            for subject, grant in described_needs
        ]
        if lines:
            more = f"\n  and {len(lines) - _MAX_GRANTS} more" if len(lines) > _MAX_GRANTS else ""
            listed_grants = [grant for _, grant in described_needs][:_MAX_GRANTS]
            grants = list(filter(str.isprintable, filter(None, listed_grants)))
            error = NotPermittedError(
                f"{self._name} lacks rights for {what}:{''.join(lines[:_MAX_GRANTS])}{more}\n"
                f"{remedy} for the grant."
            )
            error.missing_grants = "\n".join(grants)
            raise error.with_steps(advise_granting(self._name, grants)) if grants else error
