"""Decides the write that returns a whole stack to one of its revisions.

A revision records the stack's objects (its members) after a deployment. A secret or config comes
back under its former id, as the newest revision of its name, so the restored specs equal the former
ones. A service or network that was removed gets a new id.

A version of a service's spec is untried until it was seen to work, and the last good version is the
latest one that did work. This module does no I/O.
"""

from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import replace

from swarmd.api.proxy.network_views import SERVICE_NETWORKS
from swarmd.api.writes import network as decide_network
from swarmd.api.writes import payload as decide_payload
from swarmd.api.writes import service as decide_service
from swarmd.api.writes.quota import with_default_limits
from swarmd.api.writes.transaction import Transaction
from swarmd.dispatcher.control.kept_settings import describe_kept_home, keep_data_settings
from swarmd.dispatcher.control.logins import login_for
from swarmd.dispatcher.control.migrations import (
    describe_completed_job,
    describe_database_client,
    describe_migration,
    describe_stack_risk,
    to_warning,
)
from swarmd.dispatcher.control.published import describe_displaced_routes
from swarmd.dispatcher.control.revisions import outdated
from swarmd.dispatcher.control.versions import find_data_owner, last_good, missing, with_image_of
from swarmd.dispatcher.scheduler.stateful import describe_wrong_home
from swarmd.errors import ConflictError, InvalidArgumentError, PreconditionError, SwarmError
from swarmd.lib.advice import Advice, NextStep, merge_steps
from swarmd.model.deployment.project import is_compose
from swarmd.model.deployment.stack import StackObject, StackRevision
from swarmd.model.ids import RequestID, id_from
from swarmd.model.names import NAMESPACE_LABEL, registry_of
from swarmd.model.payload import (
    Payload,
    PayloadReference,
    PayloadSpec,
    payload_references,
    with_ids,
)
from swarmd.model.routing.routes import with_traefik
from swarmd.model.sameness import is_same_work
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.scheduling.schedule import is_scheduled
from swarmd.model.service import Order, Service, StoredSpec
from swarmd.model.settings import CANARY, is_sticky
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.homes import describe_lost_protection
from swarmd.model.storage.migration import explain_empty_start
from swarmd.model.storage.protection import Protection
from swarmd.model.storage.volumes import PROTECTED, home_slot
from swarmd.ports import Timestamp
from swarmd.routes.auth_services import describe_auth_problem
from swarmd.routes.secrets import find_secret, named_secrets
from swarmd.stacks.content import Key, live, members, written_since
from swarmd.stacks.guard import list_restored
from swarmd.stacks.kept_protection import Origin, keep_closed_in_rollback, keep_manual_settings
from swarmd.stacks.protection import find_protection, list_last_specs
from swarmd.stacks.unchanged_files import describe_unchanged_files
from swarmd.stacks.uploads import find_mounted, is_upload
from swarmd.store.data_location import Verdict, locate_data
from swarmd.store.entry import Change, Delete, Kind, PutService, PutSpec
from swarmd.store.find import find_newest, refer_to_node
from swarmd.store.saves import advise_undo
from swarmd.store.stacks import content_at, network_names
from swarmd.store.view import View
from swarmd.volumes.lookups import name_of
from swarmd.volumes.slots import refusal


class RollbackDecision:
    """The decision of one rollback.

    Attributes:
        retired_networks: ids of networks that can be removed only after their tasks have stopped.
        images: the images that services return to.
        warnings: the objects that stay although the revision lacks them, the specs that never
            worked, the ports that open on all addresses, and the data that may be migrated.

    With `avoids_untried`, a service gets its last good version if it has changed since the target
    revision and its spec there never worked. The services named in `kept` stay as they are,
    together with everything that they use.
    """

    def __init__(  # noqa: PLR0913 - the options are keywords
        self,
        view: View,
        now: Timestamp,
        target: StackRevision,
        request_id: RequestID,
        *,
        keeps_secrets: bool,
        avoids_untried: bool = False,
        kept: Collection[str] = (),
    ) -> None:
        self._target = target
        self._request_id = request_id
        self._keeps_secrets = keeps_secrets
        self._target_objects = dict(content_at(view, target.stack, target.number))
        self.warnings: list[str] = []
        self._is_automatic = avoids_untried
        self._has_older_versions = False
        if avoids_untried:
            self._avoid_untried(view, kept)
        for key in self._target_objects.keys() - find_mounted(self._target_objects):
            if is_upload(target.stack, key) and live(view, key) is None:
                del self._target_objects[key]  # it was left over from an earlier revision
        self._surplus_objects = {
            key: member
            for key, member in members(view, target.stack).items()
            if key not in self._target_objects
        }
        for key in _list_used_objects(view, kept):
            self._target_objects.pop(key, None)
            self._surplus_objects.pop(key, None)
        self._write = Transaction(view, now)
        self._before = view
        self._view = self._write.view
        self._problems: list[str] = []
        self._steps: list[NextStep] = []
        #: Warnings about files that the rollback leaves unchanged.  They follow all other warnings.
        self._file_warnings: list[str] = []
        self.retired_networks: list[str] = []
        self.images: list[str] = []

    def _avoid_untried(self, view: View, kept: Collection[str]) -> None:
        """Replace each target version that never worked by the service's last good version."""
        changed = written_since(view, self._target.stack, self._target.number)
        for key, member in self._target_objects.items():
            is_restored = member.object_id in changed and member.name not in kept
            if is_restored and (good := _choose_working(view, member)) is not member:
                self._target_objects[key] = good
                self._has_older_versions = True
                self.warnings.append(f"{member.name} gets its last good version instead")

    def decide(self) -> Sequence[Change]:
        """Return the changes.  Raises ConflictError, which lists what is missing or in the way."""
        try:
            self._check_names()
            self._check_data()
            self._remove_services()
            self._restore_networks()
            for member in self._target_objects.values():
                if payload := member.config or (None if self._keeps_secrets else member.secret):
                    self._restore_payload(Kind(member.kind), payload)
            specs = self._list_specs()
            if not self._problems:
                self._restore_services(specs)
                self._remove_others()
                self._warn_of_closed_routes()
        except SwarmError as error:
            self._problems.append(str(error))
        if self._problems:
            lines = "".join(f"\n  {problem}" for problem in dict.fromkeys(self._problems))
            raise ConflictError(
                f"stack {self._target.stack} cannot be rolled back to revision "
                f"{self._target.number}, and nothing was changed:{lines}"
            ).with_steps(*merge_steps(self._steps))
        for risk in self._list_migrations():
            self._warn_of_migration(risk)
        self.warnings += self._file_warnings
        return self._write.changes

    def _list_migrations(self) -> list[str]:
        """Describe how the images after the target revision may have migrated data.

        A service that is only a database's client is mentioned only if there is no other risk.
        """
        versions = list_restored(self._view, self._target.stack)
        risks = {
            service.name: risk
            for service in self._before.services_in(self._target.stack)
            if (risk := describe_stack_risk(self._before, service, versions))
        }
        client_risk = ""
        for service in self._before.services_in(self._target.stack):
            restored = self._view.service_named(service.name)
            if restored is None or service.name in risks:
                continue
            former = self._view.current(restored)
            if risk := describe_completed_job(self._before, service, former):
                risks[service.name] = f"{risk}, on which its former image runs again"
            client_risk = client_risk or describe_database_client(self._before, service, former)
        return [client_risk] if client_risk and not risks else list(risks.values())

    def _warn_of_migration(self, risk: str) -> None:
        advice = advise_undo(self._before, self._target.stack, self._target.number)
        self.warnings.append(to_warning(risk, advice))

    def _check_data(self) -> None:
        """Note the risks to data in a user's rollback.  `stacks.guard` checks automatic ones."""
        if self._is_automatic:
            return
        versions = self._view.stack_objects(self._target.stack).values()
        by_age = sorted(versions, key=lambda version: version.number)
        # These include the services that `down` has removed, whose volumes have stayed.
        latest = {version.name: version.service for version in by_age if version.service}
        for former in filter(None, (member.service for member in self._target_objects.values())):
            name = former.spec.name
            if why := explain_empty_start(latest[name], former):
                self._problems.append(why)
            is_removed = self._view.service_named(name) is None
            if is_removed and (risk := describe_migration(latest[name], former)):
                self._warn_of_migration(risk)

    def _make_request_id(self, member: StackObject) -> RequestID:
        return RequestID(id_from(self._request_id, member.kind, member.name))

    def _check_names(self) -> None:
        for key, member in self._target_objects.items():
            present = None if member.secret and self._keeps_secrets else live(self._view, key)
            if present is not None and present.stack != member.stack:
                self._problems.append(
                    f"{member.kind} {member.name} is no longer part of the stack: remove it first"
                )

    def _remove_services(self) -> None:
        for (kind, _), member in self._surplus_objects.items():
            if kind == Kind.SERVICE:
                self._write.add(decide_service.remove(member.id)(self._view, self._write.now))

    def _restore_networks(self) -> None:
        for key, member in self._target_objects.items():
            if member.network is None:
                continue
            present = live(self._view, key)
            if present is None:
                create = decide_network.create(self._make_request_id(member), member.network)
                self._write.add(create(self._view, self._write.now))
            elif present.spec != member.network:
                self._problems.append(
                    f"network {member.name} had other settings, and a network cannot be changed: "
                    "remove it and its services first"
                )

    def _restore_payload(self, kind: Kind, former: Payload) -> None:
        view = self._view
        name = former.spec.name
        payload = view.secret(former.id) if kind is Kind.SECRET else former
        newest = find_newest(view, kind, name)
        if newest and newest.spec.generator and not former.spec.generator:
            # The file that the secret came from may be gone by now.  So the secret stays marked as
            # generated, which keeps `swarmd down` from deleting it.
            former = replace(former, spec=replace(former.spec, generator=newest.spec.generator))
        if payload is None:
            self._note_destroyed_payload(kind, name)
        elif newest is None:
            self._write.add([decide_payload.put(payload)])
        elif newest.id != former.id:
            unused = [
                revision_id
                for revision_id in view.revisions(newest)
                if revision_id != former.id and not view.users(revision_id)
            ]
            restored = replace(payload, spec=former.spec, revision=newest.revision + 1)
            self._write.add(
                [
                    decide_payload.put(restored),
                    *(Delete(kind=kind, id=revision_id) for revision_id in unused),
                ]
            )
        elif newest.spec != former.spec:
            self._write.add([decide_payload.put(replace(newest, spec=former.spec))])

    def _note_destroyed_payload(self, kind: Kind, name: str) -> None:
        if kind is Kind.CONFIG:
            remedy = "deploy the stack's file instead"
        elif find_newest(self._view, kind, name) is None:
            stack = self._target.stack
            remedy = (
                f"run `swarmd secret create -l {NAMESPACE_LABEL}={stack} {name} FILE`, then "
                f"`swarmd stack rollback --keep-secrets {stack} {self._target.number}`"
            )
        else:
            remedy = "add --keep-secrets to use its current data"
        self._problems.append(f"the former data of {kind} {name} was destroyed: {remedy}")

    def _list_specs(self) -> list[tuple[StackObject, ServiceSpec]]:
        """Return the former specs, with the present settings for their data's node and backups."""
        former = [member for member in self._target_objects.values() if member.service]
        specs = {member.name: self._restore_spec(member) for member in former}
        replaced = list_last_specs(self._before, self._target.stack)
        restored = keep_data_settings(specs, replaced, self._find_protection())
        for name, spec in restored.items():
            if is_sticky(spec.labels) and not is_sticky(specs[name].labels):
                self.warnings.append(describe_kept_home(spec))
        return [(member, restored[member.name]) for member in former]

    def _find_protection(self) -> Protection | None:
        """Return the backup and mirror settings for the restored specs, or None to change nothing.

        A user's rollback keeps the project's present settings. An automatic rollback returns to the
        settings from before the failed deployment. The specs of the target revision have those
        settings already, but a last good version may be older and lack them.
        """
        if not self._is_automatic:
            return find_protection(self._before, self._target.stack)
        if not self._has_older_versions:
            return None
        content = content_at(self._before, self._target.stack, self._target.number).values()
        specs = (member.service.spec for member in content if member.service)
        return {spec.name: spec.labels for spec in specs if spec.labels.get(PROTECTED)}

    def _restore_spec(self, member: StackObject) -> ServiceSpec:
        """Return the former spec, with the ids that its networks, secrets and configs have now."""
        assert member.service is not None
        spec = member.service.spec
        template = member.service.spec.task_template
        if (service := self._view.service_named(member.name)) and service.job:
            # `service run` raises this counter.  Setting it back would start another run.
            forced = self._view.spec(service).task_template.force_update
            template = replace(template, force_update=forced)
        networks = tuple(
            replace(config, target=self._find_network_id(name))
            for config, name in zip(template.networks, member.network_names, strict=True)
        )
        ids = {
            ref.id: self._find_payload_id(ref)
            for ref in payload_references(template.container_spec)
        }
        spec = with_ids(replace(spec, task_template=replace(template, networks=networks)), ids)
        spec, warnings = keep_closed_in_rollback(self._view, spec)
        self.warnings += warnings
        if service and not self._is_automatic:
            origin = Origin.FILES if is_compose(spec) else Origin.UNKNOWN
            spec, warnings = keep_manual_settings(self._view, service, spec, origin)
            self.warnings += warnings
        # The revision may be older than the stack's quota, and lack the limits that the quota
        # requires. An automatic rollback is exempt from the quota.
        return spec if self._is_automatic else with_default_limits(self._view, spec)

    def _find_network_id(self, name: str) -> str:
        identity = name if name in SERVICE_NETWORKS else self._view.id_by_name(Kind.NETWORK, name)
        if identity is None:
            self._problems.append(f"network {name} was removed: create it again")
        return identity or ""

    def _find_payload_id(self, reference: PayloadReference) -> str:
        """Return the id of the former revision, or of the newest one if the object is external."""
        view = self._view
        kind = Kind(reference.kind)
        name = reference.name
        newest = find_newest(view, kind, name)
        if (kind, name) not in self._target_objects or (
            kind is Kind.SECRET and self._keeps_secrets
        ):
            if newest is None:
                self._problems.append(f"{kind} {name} was removed: create it again")
            return newest.id if newest else ""
        if view.secret(reference.id) is None and view.config(reference.id) is None:
            versions = view.stack_objects(self._target.stack).values()
            older = next(
                (version.config for version in versions if version.object_id == reference.id), None
            )
            if older is None or newest is None:
                self._note_destroyed_payload(kind, name)
            else:
                revision = min(older.revision, newest.revision - 1)
                self._write.add([decide_payload.put(replace(older, revision=revision))])
        return reference.id

    def _restore_services(self, specs: Sequence[tuple[StackObject, ServiceSpec]]) -> None:
        view = self._view
        pending = []
        for member, spec in specs:
            service = view.service_named(member.name)
            if service is None or view.spec(service) != spec:
                pending.append((member, spec, service))
        # The services are hidden from the forked view until their turn, so that they can exchange
        # ports.
        for _, _, service in pending:
            if service is not None:
                view.delete_service(service.id)
        for member, spec, service in pending:
            if service is not None:
                view.put_service(service)
            self._note_effects(member, view.spec(service) if service else None, spec)
            try:
                self._restore_service(member, spec, service)
            except SwarmError as error:
                self._problems.append(f"service {member.name}: {error}")
        for _, spec, _ in pending:
            if is_sticky(spec.labels):
                self._check_homes(spec)

    def _check_homes(self, spec: ServiceSpec) -> None:
        for slot in range(1, spec.replicas + 1):
            if advice := _advise_moving_first(self._before, self._view, spec, slot):
                self._problems.append(advice.cause)
                self._steps += advice.steps
            elif problem := describe_wrong_home(self._view, spec, slot):
                self._problems.append(problem)

    def _note_effects(
        self, member: StackObject, current: ServiceSpec | None, spec: ServiceSpec
    ) -> None:
        if current is None or current.image != spec.image:
            self.images.append(spec.image)
        if current is not None:
            self.warnings += describe_lost_protection(current, spec)
            if not self._is_automatic:
                self._file_warnings += describe_unchanged_files(self._before, current, spec)
        self.warnings += describe_displaced_routes(self._view, spec)
        if _choose_working(self._view, member) is not member:
            self.warnings.append(f"service {member.name} never worked in this revision")

    def _restore_service(
        self, member: StackObject, spec: ServiceSpec, service: Service | None
    ) -> None:
        view = self._view
        now = self._write.now
        registry = registry_of(spec.image)
        # Current credentials come first: the former ones may have been revoked.
        auth = member.registry_auth if member.registry in ("", registry) else ""
        if service is not None:
            auth = login_for(view, service, registry) or auth
        if service is not None and view.spec(service).mode.kind is spec.mode.kind:
            decide = decide_service.update(service.id, view.index, spec, auth, auth_from="spec")
        else:
            if service is not None:
                self._write.add(decide_service.remove(service.id)(view, now))
            decide = decide_service.create(self._make_request_id(member), spec, auth)
        self._write.add(self._pin_former_versions(decide(view, now), member, spec))
        restored = view.service_named(member.name)
        if restored and service is None:
            # The revision's spec does not tell which of its settings were made by hand.
            self._write.add([PutService(record=replace(restored, file_settings=()))])
        # An automatic rollback must not start a service that is stopped.
        stays_stopped = self._is_automatic and service is not None and service.is_stopped
        if stays_stopped and (restored := view.service_named(member.name)):
            self._write.add([PutService(record=replace(restored, order=Order.STOP))])

    def _pin_former_versions(
        self, changes: Sequence[Change], member: StackObject, spec: ServiceSpec
    ) -> Iterator[Change]:
        """Yield the changes with the former image, secrets and configs instead of the newest."""
        assert member.service is not None
        declined = tuple(dict.fromkeys(new.id for new in outdated(self._view, spec).values()))
        newest = [change for change in changes if isinstance(change, PutSpec)][-1]
        for change in changes:
            if change is newest:
                stored = newest.record
                template = replace(
                    stored.spec.task_template, container_spec=spec.task_template.container_spec
                )
                # A job's run continues with the files that it has.
                former_spec = (
                    stored.spec if spec.mode.kind.is_job else replace(spec, task_template=template)
                )
                former_spec = with_traefik(former_spec, self._view.cluster)
                restored = _restore_image_and_proof(
                    replace(stored, spec=former_spec), member.service
                )
                yield PutSpec(record=_without_canary(self._view, restored))
            elif isinstance(change, PutService):
                yield PutService(record=replace(change.record, declined=declined))
            else:
                yield change

    def _remove_others(self) -> None:
        """Remove the networks, configs and secrets that the target revision lacks."""
        route_secrets = _map_route_secrets(self._view, self._target.stack)
        for (kind, name), member in self._surplus_objects.items():
            if kind == Kind.NETWORK:
                self._remove_network(member.id, name)
            elif kind == Kind.SECRET and name in route_secrets:
                self.warnings.append(
                    f"secret {name} is in use by the routes of {route_secrets[name]}, so it stays"
                )
            elif isinstance(member.spec, PayloadSpec) and member.spec.generator:
                continue  # a generated secret stays, because the volumes that may need it stay
            elif kind == Kind.CONFIG or (kind == Kind.SECRET and not self._keeps_secrets):
                remove = decide_payload.remove(Kind(kind), member.id, is_rollback=True)
                try:
                    self._write.add(remove(self._view, self._write.now))
                except InvalidArgumentError as error:
                    self.warnings.append(f"{error}, so it stays")

    def _warn_of_closed_routes(self) -> None:
        """A forward auth outlasts the rollback, even if the service that it asks does not."""
        for spec in map(self._view.spec, self._view.services_in(self._target.stack)):
            if problem := describe_auth_problem(self._view, spec):
                self.warnings.append(f"{spec.name} has closed routes while {problem}")

    def _remove_network(self, identity: str, name: str) -> None:
        view = self._view
        for service in view.services().values():
            if any(
                config.target == identity for config in view.spec(service).task_template.networks
            ):
                self.warnings.append(
                    f"network {name} is in use by service {service.name}, so it stays"
                )
                return
        try:
            self._write.add(decide_network.remove(identity)(view, self._write.now))
        except PreconditionError:
            self.retired_networks.append(identity)
            self.warnings.append(f"network {name} is removed when its last container has stopped")


def _map_route_secrets(view: View, stack: str) -> dict[str, str]:
    """Return the names of the secrets that the stack's routes need, each with that of a service."""
    return {
        secret.spec.name: service.name
        for service in view.services_in(stack)
        for _, name in named_secrets(view.spec(service))
        if (secret := find_secret(view, stack, name))
    }


def _list_used_objects(view: View, names: Collection[str]) -> Iterator[Key]:
    """Yield the keys of the named services, and of the networks, secrets and configs they use."""
    yield from ((Kind.SERVICE, name) for name in names)
    for spec in map(view.spec, filter(None, map(view.service_named, names))):
        yield from ((Kind.NETWORK, name) for name in network_names(view, spec))
        for reference in payload_references(spec.task_template.container_spec):
            yield reference.kind, reference.name


def _restore_image_and_proof(stored: StoredSpec, former: StoredSpec) -> StoredSpec:
    """Give a restored version its former image, and the former record of having worked."""
    if former.digest or former.local_images:
        stored = with_image_of(former, stored)
    stored = replace(stored, has_answered=stored.has_answered or former.has_answered)
    return replace(stored, proven_at=stored.proven_at or former.proven_at or stored.proven_at)


def _without_canary(view: View, stored: StoredSpec) -> StoredSpec:
    """Mark the restored version as promoted, because a rollback waits for no promotion.

    A canary that is running already stays a canary.
    """
    service = view.service(stored.service_id)
    if service is None or CANARY not in stored.spec.labels:
        return stored
    if is_same_work(view.spec(service), stored.spec):
        return stored
    return replace(stored, is_promoted=True)


def _choose_working(view: View, member: StackObject) -> StackObject:
    """Return a service's version in a revision, or its last good version if that never worked."""
    service = view.service(member.object_id)
    if service is None or member.service is None or is_scheduled(member.service.spec.labels):
        return member
    # The version may have proved to work after the revision copied it.
    stored = view.stored_spec(service.id, member.service.version) or member.service
    good = last_good(view, service)
    good = good and find_data_owner(view, service, good)
    if good is None or good is stored or not stored.is_untried or missing(view, good.spec):
        return member
    if stored.spec.slots == 0 or policy_of(stored.spec):
        return member  # it may have had no task to show that it works
    return replace(
        member,
        service=good,
        network_names=network_names(view, good.spec),
        registry=member.registry or registry_of(stored.spec.image),
    )


def _advise_moving_first(before: View, after: View, spec: ServiceSpec, slot: int) -> Advice | None:
    """Advise moving a slot to the node with the volumes that the rollback would mount again.

    Return None if it needs no such move, or cannot make it.  The user follows the advice before the
    rollback, so the move is judged by that state.
    """
    location = locate_data(after, spec, slot)
    nodes = {node.id: node for node in location.elsewhere.values()}
    name, number = home_slot(spec.labels, spec.name, slot)
    owner = before.service_named(name)
    if location.verdict is not Verdict.SCATTERED or len(nodes) != 1 or owner is None:
        return None
    (node,) = nodes.values()
    present = locate_data(before, before.spec(owner), number)
    is_movable = present.verdict is Verdict.IN_PLACE and present.own and present.nodes.homes
    if not is_movable or refusal(before, owner, number, node):
        return None
    subject = f"{name}.{number}"
    move = NextStep(
        f"bring the data of {subject} to {name_of(node)} before you roll back",
        ("swarmd", "volume", "move", subject, refer_to_node(before, node)),
        "its services stop briefly",
    )
    volumes = ", ".join(location.elsewhere)
    home = name_of(present.nodes.homes[0])
    return Advice(
        f"{subject} has its home on {home}, but volume {volumes} is on {name_of(node)}", (move,)
    )
