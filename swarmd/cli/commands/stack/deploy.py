"""`swarmd stack deploy` and `plan`: files in, the plan of `swarmd.compose` carried out.

`compose` is pure; the calls and the messages are here, reading files is in `files`.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

import click

from swarmd import compose
from swarmd.cli.client import ApiError, Client, filters, path
from swarmd.cli.command import (
    Function,
    Parsed,
    Session,
    command,
    given_names,
    repeated,
    switch,
)
from swarmd.cli.commands.service.manage import is_scheduled, post_update, show_warnings
from swarmd.cli.commands.stack.files import load_with_files
from swarmd.cli.commands.stack.manage import remove_services, valid_name
from swarmd.cli.commands.stack.revision import DeploymentClient, apply_plan, terms_of
from swarmd.cli.commands.stack.wait import Deployment, has_progress, wait_for
from swarmd.cli.files import payload_data
from swarmd.cli.flags.parse import positive_duration
from swarmd.cli.format.tables import Json
from swarmd.cli.payload_refs import named, with_ids
from swarmd.cli.registry import Digests, auth_header, tagged
from swarmd.errors import InvalidArgumentError, PreconditionError, SwarmError
from swarmd.lib.printable import in_lines
from swarmd.model.names import NAMESPACE_LABEL

_WITH_A_PLAN = {"plan", "detach", "quiet", "atomic", "timeout", "message"}


def _add_flags(function: Function) -> Function:
    """What decides what is deployed."""
    for add in (
        click.option(
            "--resolve-image",
            default="always",
            help="Query the registry to resolve image digest and supported platforms "
            '("always", "changed", "never") (default "always")',
        ),
        switch("--prune", text="Prune services that are no longer referenced"),
        switch("--with-registry-auth", text="Send registry authentication details to Swarm agents"),
        repeated("--profile", text='Include the services of a profile, or "*" for all'),
        repeated("-c", "--compose-file", text='Path to a Compose file, or "-" to read from stdin'),
    ):
        function = add(function)
    return function


@command("deploy", "STACK", count=(1, 1))
@_add_flags
@switch(
    "-d",
    "--detach",
    default=None,
    text="Exit immediately instead of waiting for the stack services to converge (default true)",
)
@switch("-q", "--quiet", text="Suppress progress output")
@switch("--atomic", text="Wait, and take the whole stack back if the deployment fails")
@click.option(
    "--timeout",
    type=Parsed("duration", positive_duration),
    help='Wait at most this long ("10m"); with --atomic, the stack is then taken back',
)
@click.option("-m", "--message", default="", help="A note for `stack history`")
@click.option("--plan", help="Apply a plan that `stack plan` has saved, instead of files")
@click.pass_context
def deploy(ctx: click.Context, session: Session, args: list[str], /, **flags: Any) -> None:
    """Deploy a new stack or update an existing stack."""
    stack, timeout = valid_name(args[0]), flags["timeout"] or 0
    if flags["detach"] is None and (flags["atomic"] or timeout):
        flags["detach"] = False
    if flags["detach"] and timeout and not flags["atomic"]:
        raise InvalidArgumentError("--timeout bounds the wait: leave out --detach, or add --atomic")
    terms = terms_of(flags["message"], is_atomic=flags["atomic"], timeout=timeout)
    if (terms or timeout) and not has_progress(session.client, stack):
        raise PreconditionError(
            "--atomic, --timeout and --message need a current swarmd on all managers: upgrade them"
        )
    client = DeploymentClient(session.client.host, terms)
    if flags["plan"] is None:
        loaded, files = load_with_files(flags["compose_file"], flags["profile"])
        with client.reporting(stack, files):
            service_ids = _deploy(client, stack, loaded, flags)
        sent = Deployment(stack=stack, service_ids=service_ids, revision=client.revision)
    elif others := sorted((flags.keys() & given_names(ctx)) - _WITH_A_PLAN):
        flag = others[0].replace("_", "-")
        raise InvalidArgumentError(f"--{flag} conflicts with --plan: give it to `stack plan`")
    else:
        sent = apply_plan(client, stack, flags["plan"])
    if flags["detach"] is False:
        wait_for(session.client, sent, is_quiet=flags["quiet"], timeout=timeout)


@command("plan", "STACK", count=(1, 1))
@_add_flags
@switch("--json", text="Print it as JSON")
@click.option("--id-file", help="Write the ID of the saved plan to a file; empty if none was saved")
def plan(session: Session, args: list[str], **flags: Any) -> int:
    """Show what `stack deploy` would change, without changing it.

    The cluster keeps the plan for an hour, for `stack deploy --plan`.
    The exit status is 0 if nothing would change, 2 if something would, 1 for an error.
    """
    from swarmd.cli.plan.client import record, show  # noqa: PLC0415 - deploying needs none of it

    stack, asked = valid_name(args[0]), {**flags, "detach": True}
    loaded, files = load_with_files(flags["compose_file"], flags["profile"])
    client = record(
        session, lambda dry: _deploy(dry.client, stack, loaded, asked), is_json=flags["json"]
    )
    found = client.save(stack, files)
    status = show(found, is_json=flags["json"])
    if found.get("ID") and not flags["id_file"]:
        command_line = f"swarmd stack deploy --plan {found['ID']} {stack}"
        click.echo(f"To apply this plan within an hour: {command_line}", err=flags["json"])
    if flags["id_file"]:
        _write_id(flags["id_file"], found.get("ID") or "")
    return status


def _write_id(file: str, plan_id: str) -> None:
    try:
        Path(file).write_text(plan_id)
    except OSError as error:
        raise InvalidArgumentError(f"cannot write {file}: {error.strerror}") from error


def deploy_files(client: Client, stack: str, files: Sequence[str], resolve_image: str) -> None:
    """Send what `stack deploy` sends with its default flags."""
    loaded, _ = load_with_files(files, ())
    flags = {"detach": True, "prune": False, "with_registry_auth": False}
    _deploy(client, valid_name(stack), loaded, {**flags, "resolve_image": resolve_image})


def _deploy(
    client: Client, stack: str, loaded: compose.Loaded, flags: Mapping[str, Any]
) -> list[str]:
    """The ids of the services that were made or changed."""
    loaded = compose.within_grants(loaded, lambda: _grants(client))
    for note in loaded.notes:
        click.echo(in_lines(str(note)), err=True)
    specs = compose.specs(loaded, stack, read_data=payload_data)
    if flags["detach"] is None:
        click.echo(
            "Since --detach=false was not specified, tasks will be created in the background.\n"
            "In a future release, --detach=false will become the default.",
            err=True,
        )
    _check_manager(client)
    operations = compose.stack_plan(
        specs,
        _existing(client, specs),
        prune=flags["prune"],
        resolve_image=flags["resolve_image"],
    )
    # The wait shows the services that really change.
    names_services = flags["detach"] is not False or not has_progress(client, stack)
    deployer = _Deployer(
        client, specs, sends_auth=flags["with_registry_auth"], names_services=names_services
    )
    return [found for operation in operations if (found := deployer.carry_out(operation))]


def _grants(client: Client) -> list[list[str]]:
    return [node["Description"].get("Grants", []) for node in client.list("/nodes")]


def _existing(client: Client, specs: compose.StackSpecs) -> compose.Existing:
    own = filters({"label": [f"{NAMESPACE_LABEL}={specs.stack}"]})
    return compose.Existing(
        services=client.list("/services", own),
        networks=client.list("/networks"),
        secrets=list(_payloads(client, specs.secrets).values()),
        configs=list(_payloads(client, specs.configs).values()),
    )


def _payloads(client: Client, wanted: compose.StackPayloads) -> dict[str, Json]:
    """The secrets or configs that the stack names, as they are now: name → object."""
    return named(client, wanted.kind, [*wanted.specs, *wanted.external])


def _check_manager(client: Client) -> None:
    """Raises ApiError that says why this node cannot deploy, before files are read."""
    if not client.get("/info")["Swarm"].get("ControlAvailable"):
        client.get("/swarm")


class _Deployer:
    """Carries out operations, one call each."""

    def __init__(
        self, client: Client, specs: compose.StackSpecs, *, sends_auth: bool, names_services: bool
    ) -> None:
        self._client = client
        self._specs = specs
        self._sends_auth = sends_auth
        self._digests = Digests(client)
        self._names_services = names_services

    def carry_out(self, operation: compose.Operation) -> str | None:
        """Do one operation; the id of the service that it made or changed."""
        match operation:
            case compose.RemoveService(id=service_id, name=name):
                remove_services(self._client, [{"ID": service_id, "Name": name}])
                return None
            case compose.CreateNetwork(name=name, body=body):
                self._make("network", name, lambda: self._post("/networks/create", body))
                return None
            case compose.CreatePayload(kind=kind, name=name, spec=spec):
                self._make(kind, name, lambda: self._post(f"/{kind}s/create", spec))
                return None
            case compose.UpdatePayload(kind=kind, name=name):
                what = f"{kind} {name}"
                newest = self._try("update", what, lambda: self._update_payload(operation))
                if newest != operation.id:
                    click.echo(f"Updating {what}")
                return None
            case compose.CreateService(name=name):
                return self._make("service", name, lambda: self._create(operation))
            case compose.UpdateService(name=name, id=service_id):
                if self._names_services:
                    click.echo(f"Updating service {name} (id: {service_id})")
                return self._try("update", f"service {name}", lambda: self._update(operation))

    def _make(self, kind: str, name: str, call: Callable[[], str]) -> str:
        if kind != "service" or self._names_services:
            click.echo(in_lines(f"Creating {kind} {name}"))
        return self._try("create", f"{kind} {name}", call)

    def _try(self, verb: str, what: str, call: Callable[[], str]) -> str:
        """What the daemon refuses is told with the place where it is declared."""
        try:
            return call()
        except ApiError as error:
            raise self._specs.declared[what].error(f"failed to {verb} {what}: {error}") from error
        except SwarmError as error:
            raise PreconditionError(f"failed to {verb} {what}: {error}") from error

    def _post(self, target: str, body: Mapping[str, Any]) -> str:
        """Create a network, a secret or a config; its id."""
        answer = self._client.post(target, body)
        assert isinstance(answer, dict)
        return str(answer.get("ID") or answer["Id"])

    def _update_payload(self, operation: compose.UpdatePayload) -> str:
        """The id that the name leads to afterwards: new data gets one of its own."""
        target = path(f"{operation.kind}s", operation.id, "update")
        self._client.post(target, operation.spec, {"version": str(operation.version)})
        newest = self._client.get(path(f"{operation.kind}s", operation.name))
        return str(newest["ID"])

    def _create(self, operation: compose.CreateService) -> str:
        headers = self._headers(operation.spec)
        spec, warning = self._pinned(operation, headers)
        answer = self._client.post("/services/create", spec, headers=headers)
        show_warnings(answer, warning)
        assert isinstance(answer, dict)
        return str(answer["ID"])

    def _update(self, operation: compose.UpdateService) -> str:
        headers = self._headers(operation.spec)
        spec, warning = self._pinned(operation, headers)
        if operation.resolves_image and self._was_rebuilt(operation.id, spec):
            template = spec["TaskTemplate"]
            spec = {
                **spec,
                "TaskTemplate": {**template, "ForceUpdate": template["ForceUpdate"] + 1},
            }
        service: Json = {"ID": operation.id, "Version": {"Index": operation.version}}
        post_update(self._client, service, spec, headers=headers, warning=warning)
        return operation.id

    def _was_rebuilt(self, service_id: str, spec: Json) -> bool:
        """Whether an image that no registry knows has been built again on this node.

        A scheduled job's next run takes the new build anyway.
        """
        image = spec["TaskTemplate"]["ContainerSpec"]["Image"]
        if "@" in image or is_scheduled(spec):
            return False
        local = self._client.find(path("images", image, "json"))
        versions = local and self._client.find(path("swarmd", "services", service_id, "versions"))
        if not (local and versions and versions["Current"]["Image"] == image):
            return False
        node_id = self._client.get("/info")["Swarm"]["NodeID"]
        ran_id = versions["Current"]["LocalImages"].get(node_id, local["Id"])
        # In the containerd store, each build has another id, even if it changes nothing.
        ran = local if ran_id == local["Id"] else self._client.find(path("images", ran_id, "json"))
        return ran is None or any(ran.get(part) != local.get(part) for part in ("RootFS", "Config"))

    def _headers(self, spec: Mapping[str, Any]) -> dict[str, str]:
        if not self._sends_auth:
            return {}
        return auth_header(spec["TaskTemplate"]["ContainerSpec"]["Image"])

    def _pinned(
        self, operation: compose.CreateService | compose.UpdateService, headers: dict[str, str]
    ) -> tuple[Json, str]:
        """The spec as it is posted, and a warning or ""."""
        spec = self._with_payloads(dict(operation.spec))
        if not operation.resolves_image:
            return tagged(spec), ""
        return self._digests.pinned(spec, headers)

    def _with_payloads(self, spec: Json) -> Json:
        """The spec with the ids of the newest secrets and configs."""
        template = spec["TaskTemplate"]
        container = dict(template["ContainerSpec"])
        for member, (kind, found) in self._newest.items():
            if member in container:
                container[member] = with_ids(kind, container[member], found)
        return {**spec, "TaskTemplate": {**template, "ContainerSpec": container}}

    @cached_property
    def _newest(self) -> dict[str, tuple[str, dict[str, Json]]]:
        """Asked for once all are made: member of a ContainerSpec → kind, name → object."""
        return {
            f"{wanted.kind.capitalize()}s": (wanted.kind, _payloads(self._client, wanted))
            for wanted in (self._specs.secrets, self._specs.configs)
        }
