"""Makes the API calls for the steps of a deployment, which `compose` has decided.

A *payload* is a secret or a config.  The same code serves a real deployment and a dry run: for a
dry run, the client is a `PlannedClient`, whose writes change nothing in the swarm.
"""

import contextlib
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import groupby
from typing import cast

from swarmd import compose
from swarmd.client.digests import Digests, tagged
from swarmd.client.http import ApiError, Client, Json, filters, path
from swarmd.client.payload_refs import named, with_ids
from swarmd.client.planned import PlannedClient, Write
from swarmd.client.services import is_scheduled, warnings_of
from swarmd.compose import api
from swarmd.compose.data_notes import placement_notes
from swarmd.compose.fixed_options import find_changed_networks, find_changed_volumes
from swarmd.compose.notes import merge_notes
from swarmd.compose.payloads import ReadData
from swarmd.compose.unset_variables import (
    check_unset_in_configs,
    check_unset_variables,
    has_unset_variables,
)
from swarmd.compose.unstartable import start_notes
from swarmd.deploy import answers
from swarmd.deploy.commit import TOO_LARGE_WARNING, Commit
from swarmd.deploy.followed import keep_followed_image
from swarmd.deploy.login_headers import select_login
from swarmd.deploy.messages import SILENT, Messages
from swarmd.deploy.remove import remove_all
from swarmd.deploy.revision import Deployment, has_progress
from swarmd.errors import ErrorCode, PreconditionError, SwarmError
from swarmd.lib.printable import in_lines
from swarmd.model.containers.task_api import socket_warning
from swarmd.model.names import BUILT, NAMESPACE_LABEL
lazy from swarmd.deploy.generated import check_generated

#: A request has at most 16 MiB, and the writes add their headers to the specs.
_MAX_DRY_RUN_BYTES = 12 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """How a stack is deployed."""

    #: whether to remove the services that the files no longer name
    prune: bool = False
    #: when to resolve an image's tag to a digest: "always", "changed" or "never"
    resolve_image: str = "always"
    #: Returns the headers with the login for an image's registry.  If it is None, no login is sent.
    logins: Callable[[str], dict[str, str]] | None = None
    #: whether the caller waits afterwards, and shows the services' progress itself
    is_awaited: bool = False
    #: whether the caller already knows that the daemon is a manager that reports the progress of
    #: deployments
    is_manager_checked: bool = False
    #: services that get new tasks even if nothing else changes
    restarted: frozenset[str] = frozenset()
    #: For some services, the image reference to resolve to a digest, regardless of `resolve_image`.
    lookups: Mapping[str, str] = field(default_factory=dict)
    #: Where the deployment comes from, as a value of `Source`.  It is set only if the caller has
    #: checked that the stack may be deployed from that source.
    source: str = ""


def prepare(
    client: Client, stack: str, loaded: compose.Loaded, read_data: ReadData, messages: Messages
) -> compose.StackSpecs:
    """Return the stack's specs for this swarm.  Warn of keys without effect, and of unsafe volumes."""
    loaded = compose.within_grants(loaded, lambda: _fetch_grants(client))
    for note in merge_notes((*loaded.notes, *start_notes(loaded))):
        messages.warn(in_lines(str(note)))
    specs = compose.specs(loaded, stack, read_data=read_data)
    if has_unset_variables(loaded):
        deployed = (service["Spec"] for service in _fetch_services(client, stack))
        check_unset_variables(loaded, specs, {spec["Name"]: spec for spec in deployed})
        check_unset_in_configs(loaded, specs, lambda _: _fetch_payloads(client, specs.configs))
    if specs.secrets.generators:
        check_generated(client, specs, messages.warn)
    notes = placement_notes(specs)
    if notes and client.fetch_swarm_info().get("Nodes", 0) > 1:
        for note in notes:
            messages.warn(in_lines(str(note)))
    return specs


def send(
    client: Client, specs: compose.StackSpecs, options: Options, messages: Messages
) -> list[str]:
    """Write the specs, and return the ids of the services that were made or changed."""
    if not options.is_manager_checked:
        _check_manager(client)

    def plan(existing: compose.Existing | None = None) -> Sequence[compose.Operation]:
        existing = existing or _fetch_existing(client, specs)
        return compose.stack_plan(
            specs, existing, prune=options.prune, resolve_image=options.resolve_image
        )

    existing = _fetch_existing(client, specs)
    operations = plan(existing)
    _check_fixed_options(specs, existing, messages)
    # If the caller waits, it shows the services that really change, so they are not named here.
    caller_shows_services = options.is_awaited and (
        options.is_manager_checked or has_progress(client, specs.stack)
    )
    deployer = _Deployer(client, specs, options, messages, names_services=not caller_shows_services)
    service_ids = []
    # A service's request needs the ids of the secrets and configs, so these are written first.
    for _, group in groupby(operations, _is_for_service):
        batch = list(group)
        deployer.foresee(batch)
        service_ids += [
            service_id
            for operation in batch
            if (service_id := _execute_with_replan(deployer, operation, plan))
        ]
        deployer.announce_new_data(batch)
    return service_ids


def _check_fixed_options(
    specs: compose.StackSpecs, existing: compose.Existing, messages: Messages
) -> None:
    """Check for changes to network and volume options that would be ignored.

    A project is refused.  A plain stack only gets a warning, and is deployed as in Docker.
    """
    for error in find_changed_networks(specs, existing.networks):
        if specs.is_compose:
            raise error
        messages.warn(in_lines(str(error)))
    if not specs.is_compose:  # for a project, the planner has checked the nodes' volumes
        deployed = (service["Spec"] for service in existing.services)
        for _, error in find_changed_volumes(specs, deployed):
            messages.warn(in_lines(str(error)))


def rehearse(client: Client, specs: compose.StackSpecs, options: Options) -> None:
    """Dry-run the specs and raise any refusal, so that `send` does not stop half way.

    Docker is not asked.  Nor is the leader if the secrets and configs are too large for one request.
    """
    if _fits_one_request(specs) and has_progress(client, specs.stack):
        send(PlannedClient(client.host), specs, replace(options, resolve_image="never"), SILENT)


def deploy_stack(
    client: Client, specs: compose.StackSpecs, options: Options, commit: Commit, messages: Messages
) -> Deployment:
    """Write the specs as one revision: in one write, if the daemon and their size allow that."""

    def write(writer: Client, messages: Messages) -> list[str]:
        return send(writer, specs, options, messages)

    if has_progress(client, specs.stack):
        if _fits_one_request(specs):
            options = replace(options, is_manager_checked=True)
            return commit.send_whole(write, messages)
        messages.warn(TOO_LARGE_WARNING)
    return commit.send_in_parts(write, messages)


def _fits_one_request(specs: compose.StackSpecs) -> bool:
    payloads = (*specs.secrets.specs.values(), *specs.configs.specs.values())
    return len(json.dumps([*payloads, *specs.services.values()])) < _MAX_DRY_RUN_BYTES


def _execute_with_replan(
    deployer: _Deployer,
    operation: compose.Operation,
    plan: Callable[[], Sequence[compose.Operation]],
) -> str | None:
    """Execute an operation.  Replan an update once if the leader has rolled its service back."""
    try:
        return deployer.execute(operation)
    except SwarmError as error:
        is_stale = error.code is ErrorCode.OUT_OF_SEQUENCE
        if not (is_stale and isinstance(operation, compose.UpdateService)):
            raise
        for replanned in plan():
            if isinstance(replanned, compose.UpdateService) and replanned.id == operation.id:
                return deployer.execute(replanned)
        raise


def _is_for_service(operation: compose.Operation) -> bool:
    """Whether the operation creates or updates a service; a removal does not count."""
    return isinstance(operation, compose.CreateService | compose.UpdateService)


def _list_noted_warnings(spec: api.ServiceSpec) -> tuple[str, ...]:
    """Return the daemon's warnings that the user has already seen as notes on the files."""
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
    return tuple(filter(None, (socket_warning(mount.get("Source", "")) for mount in mounts)))


def _fetch_grants(client: Client) -> list[list[str]]:
    return [
        node["Description"].get("Grants", [])
        for node in cast("list[api.Node]", client.list("/nodes"))
    ]


def _fetch_services(client: Client, stack: str) -> list[api.Service]:
    stack_filter = filters({"label": [f"{NAMESPACE_LABEL}={stack}"]})
    return cast("list[api.Service]", client.list("/services", stack_filter))


def _fetch_existing(client: Client, specs: compose.StackSpecs) -> compose.Existing:
    return compose.Existing(
        services=_fetch_services(client, specs.stack),
        networks=cast("list[api.Network]", client.list_networks()),
        secrets=list(_fetch_payloads(client, specs.secrets).values()),
        configs=list(_fetch_payloads(client, specs.configs).values()),
    )


def _fetch_payloads(client: Client, payloads: compose.StackPayloads) -> dict[str, api.Payload]:
    """Fetch the current secrets or configs that the stack names, by name."""
    return cast(
        "dict[str, api.Payload]",
        named(client, payloads.kind, [*payloads.specs, *payloads.external]),
    )


def _check_manager(client: Client) -> None:
    """Raise the ApiError that says why this node cannot deploy, unless it is a manager."""
    if not client.fetch_swarm_info().get("ControlAvailable"):
        client.get("/swarm")


class _Deployer:
    """Executes a stack's operations, with one API call each."""

    def __init__(
        self,
        client: Client,
        specs: compose.StackSpecs,
        options: Options,
        messages: Messages,
        *,
        names_services: bool,
    ) -> None:
        self._client = client
        self._specs = specs
        self._logins = options.logins
        self._lookups = options.lookups
        self._restarted = options.restarted
        self._source = options.source
        self._messages = messages
        self._digests = Digests(client)
        self._should_name_services = names_services
        #: The requests that `foresee` has built, by the `id()` of their operations.
        self._prepared: dict[int, tuple[Write, str]] = {}

    def foresee(self, operations: Sequence[compose.Operation]) -> None:
        """Tell a dry-run client in advance which writes follow; do nothing for a real client."""
        if not isinstance(self._client, PlannedClient):
            return
        self._prepared = {}
        # `execute` meets the same error again, and raises it after the earlier writes.
        with contextlib.suppress(SwarmError):
            for operation in operations:
                self._prepared[id(operation)] = self._build_request(operation)
        self._client.foresee([write for write, _ in self._prepared.values()])

    def execute(self, operation: compose.Operation) -> str | None:
        """Execute one operation, and return the id of the service that it created or updated."""
        match operation:
            case compose.RemoveService(id=service_id, name=name):
                remove_all(
                    self._client, "service", [{"ID": service_id, "Name": name}], self._messages
                )
                return None
            case compose.CreateNetwork(name=name):
                self._announce_and_create("network", name, lambda: self._create(operation))
                return None
            case compose.CreatePayload(kind=kind, name=name):
                self._announce_and_create(kind, name, lambda: self._create(operation))
                return None
            case compose.UpdatePayload(kind=kind, name=name):
                self._call_with_context("update", f"{kind} {name}", lambda: self._update(operation))
                return None
            case compose.CreateService(name=name):
                return self._announce_and_create("service", name, lambda: self._create(operation))
            case compose.UpdateService(name=name, id=service_id):
                if self._should_name_services:
                    self._messages.progress(f"Updating service {name} (id: {service_id})")
                return self._call_with_context(
                    "update", f"service {name}", lambda: self._update(operation)
                )

    def announce_new_data(self, executed: Sequence[compose.Operation]) -> None:
        """Name the secrets and configs whose data has changed, which gives them a new id."""
        for operation in executed:
            if isinstance(operation, compose.UpdatePayload):
                _, newest = self._newest_payloads[f"{operation.kind.capitalize()}s"]
                if newest[operation.name]["ID"] != operation.id:
                    self._messages.progress(f"Updating {operation.kind} {operation.name}")

    def _announce_and_create(self, kind: str, name: str, call: Callable[[], str]) -> str:
        if kind != "service" or self._should_name_services:
            self._messages.progress(in_lines(f"Creating {kind} {name}"))
        return self._call_with_context("create", f"{kind} {name}", call)

    def _call_with_context(self, verb: str, subject: str, call: Callable[[], str]) -> str:
        """Run `call`, adding to a refusal where the Compose file declares the object."""
        try:
            return call()
        except ApiError as error:
            located = self._specs.declared[subject].error(f"failed to {verb} {subject}: {error}")
            raise located.with_code(error.code) from error
        except SwarmError as error:
            raise PreconditionError(f"failed to {verb} {subject}: {error}") from error

    def _post(self, operation: compose.Operation) -> Json:
        """Send an operation's write, and pass on the warnings about a service."""
        prepared = self._prepared.get(id(operation))
        write, warning = prepared or self._build_request(operation)
        response = self._client.post(write.path, write.body, write.query, write.headers)
        if isinstance(operation, compose.CreateService | compose.UpdateService):
            already_shown = _list_noted_warnings(operation.spec)
            for text in warnings_of(response, warning, about=operation.name):
                if not text.endswith(already_shown):
                    self._messages.warn(text)
        return response if isinstance(response, dict) else {}

    def _create(self, operation: compose.Operation) -> str:
        """Create an object, and return its id."""
        response = self._post(operation)
        return str(response.get("ID") or response["Id"])

    def _update(self, operation: compose.UpdateService | compose.UpdatePayload) -> str:
        self._post(operation)
        return operation.id

    def _build_request(self, operation: compose.Operation) -> tuple[Write, str]:
        """Return the request for an operation, and a warning that may be empty."""
        match operation:
            case compose.RemoveService():
                return Write("DELETE", path("services", operation.id)), ""
            case compose.CreateNetwork():
                return Write("POST", "/networks/create", body=operation.body), ""
            case compose.CreatePayload():
                return Write("POST", f"/{operation.kind}s/create", body=operation.spec), ""
            case compose.UpdatePayload():
                target = path(f"{operation.kind}s", operation.id, "update")
                query = {"version": str(operation.version)}
                return Write("POST", target, query, body=operation.spec), ""
            case _:
                return self._build_service_request(operation)

    def _build_service_request(
        self, operation: compose.CreateService | compose.UpdateService
    ) -> tuple[Write, str]:
        headers = self._auth_headers(operation.spec)
        spec, warning = self._resolve_spec(operation, headers)
        open_ports = self._specs.open_ports.get(operation.name)
        query = {"openPorts": open_ports} if open_ports else {}
        if isinstance(operation, compose.CreateService):
            return Write("POST", "/services/create", query or None, headers, spec), warning
        checks_image = operation.resolves_image or self._specs.is_compose
        is_restart_requested = operation.name in self._restarted
        if is_restart_requested or (checks_image and self._was_rebuilt(operation.id, spec)):
            template = spec["TaskTemplate"]
            spec = {
                **spec,
                "TaskTemplate": {**template, "ForceUpdate": template["ForceUpdate"] + 1},
            }
        target = path("services", operation.id, "update")
        query |= {"version": str(operation.version), "keepSettings": "1"}
        if self._source:
            query["source"] = self._source
        return Write("POST", target, query, headers, spec), warning

    def _was_rebuilt(self, service_id: str, spec: api.ServiceSpec) -> bool:
        """Whether an image that no registry knows has been built again on this node.

        Return False for a scheduled job, because its next run uses the new build anyway.
        """
        image = spec["TaskTemplate"]["ContainerSpec"]["Image"]
        is_named_by_content = "@" in image or image.startswith(BUILT)
        if is_named_by_content or is_scheduled(dict(spec)) or self._client.is_limited():
            return False
        if not (local_image := self._find_image(image)):
            return False
        target = path("swarmd", "services", service_id, "versions")
        versions = cast("answers.ServiceVersions | None", self._client.find(target))
        if not (versions and versions["Current"]["Image"] == image):
            return False
        node_id = self._client.fetch_swarm_info()["NodeID"]
        last_run_id = versions["Current"]["LocalImages"].get(node_id, local_image["Id"])
        # In the containerd store, each build has another id, even if it changes nothing.
        last_run_image = (
            local_image if last_run_id == local_image["Id"] else self._find_image(last_run_id)
        )
        return last_run_image is None or any(
            last_run_image.get(part) != local_image.get(part) for part in ("RootFS", "Config")
        )

    def _find_image(self, name: str) -> answers.Image | None:
        return cast("answers.Image | None", self._client.find(path("images", name, "json")))

    def _auth_headers(self, spec: api.ServiceSpec) -> dict[str, str]:
        if self._specs.is_compose:
            return select_login(self._logins, spec)
        if self._logins is None:
            return {}
        return self._logins(spec["TaskTemplate"]["ContainerSpec"]["Image"])

    def _resolve_spec(
        self, operation: compose.CreateService | compose.UpdateService, headers: dict[str, str]
    ) -> tuple[api.ServiceSpec, str]:
        """Fill in payload ids and the image digest; return the spec, and a warning or ""."""
        spec = self._with_payloads(operation.spec)
        if operation.name in self._lookups:
            spec["TaskTemplate"]["ContainerSpec"]["Image"] = self._lookups[operation.name]
        elif not operation.resolves_image:
            return cast("api.ServiceSpec", tagged(dict(spec))), ""
        pinned, warning = self._digests.pinned(dict(spec), headers)
        spec = cast("api.ServiceSpec", pinned)
        if isinstance(operation, compose.UpdateService) and operation.is_followed:
            return keep_followed_image(self._client, operation.id, spec) or (spec, warning)
        return spec, warning

    def _with_payloads(self, spec: api.ServiceSpec) -> api.ServiceSpec:
        """Return the spec with the ids of the newest secrets and configs."""
        template = spec["TaskTemplate"]
        container: Json = dict(template["ContainerSpec"])
        for key, (kind, by_name) in self._newest_payloads.items():
            if key in container:
                container[key] = with_ids(kind, container[key], cast("dict[str, Json]", by_name))
        return {
            **spec,
            "TaskTemplate": {**template, "ContainerSpec": cast("api.ContainerSpec", container)},
        }

    @cached_property
    def _newest_payloads(self) -> dict[str, tuple[str, dict[str, api.Payload]]]:
        """The kind and the objects by name, for the ContainerSpec keys "Secrets" and "Configs".

        They are fetched on first use, which is after all secrets and configs are written.
        """
        return {
            f"{payloads.kind.capitalize()}s": (
                payloads.kind,
                _fetch_payloads(self._client, payloads),
            )
            for payloads in (self._specs.secrets, self._specs.configs)
        }
