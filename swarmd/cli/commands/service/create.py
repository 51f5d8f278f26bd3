"""`swarmd service create`, `update` and `rollback`: resolve names to ids, send the spec, and wait."""

import os
from collections.abc import Sequence
from typing import Any

import click

from swarmd.cli.command import Session, command, given_names, switch
from swarmd.cli.commands.service.flags import add_create_flags, add_update_flags
from swarmd.cli.commands.service.manage import post_update, show_warnings
from swarmd.cli.flags.parse import env_file
from swarmd.cli.format.tables import Json
from swarmd.cli.plan.dry_run import plannable
from swarmd.cli.registry import auth_header
from swarmd.client.digests import Digests, tagged
from swarmd.client.files import text
from swarmd.client.http import ApiError, Client, path
from swarmd.client.payload_refs import name_of, named, with_ids
from swarmd.client.services import is_scheduled
from swarmd.errors import InvalidArgumentError
from swarmd.model.names import BUILT, NAMESPACE_LABEL
from swarmd.model.settings import FOLLOW_IMAGE, updates_image
lazy from swarmd.cli.commands.service.spec import create_spec
lazy from swarmd.cli.commands.service.update import (
    is_other_flag_given,
    list_port_warnings,
    updated_spec,
)
lazy from swarmd.cli.commands.stack.history import check_built
lazy from swarmd.cli.wait import wait_on_service
lazy from swarmd.compose.networks import creation_of


@plannable
@add_create_flags
@command("create", "IMAGE [COMMAND] [ARG...]", count=(1, None), is_interspersed=False)
def create(session: Session, args: list[str], /, **flags: Any) -> None:
    """Create a new service."""
    client = session.client
    env = [line for name in flags["env_file"] for line in env_file(text(name), name, os.environ)]
    resolved = {
        **flags,
        "network": _resolve_networks(client, flags["network"]),
        **_resolve_files(client, flags, "secret", "config"),
    }
    spec = create_spec(args[0], args[1:], resolved, [*env, *flags["env"]])
    headers = auth_header(args[0]) if flags["with_registry_auth"] else {}
    spec, warning = _resolve_image(client, spec, headers, flags)
    answer = client.post("/services/create", spec, headers=headers)
    show_warnings(answer, warning)
    _warn_of_following(spec, args[0])
    assert isinstance(answer, dict)
    click.echo(answer["ID"])
    if not (flags["detach"] or _runs_later(spec, flags)):
        wait_on_service(client, answer["ID"], is_quiet=bool(flags["quiet"]), is_release=True)


@plannable
@add_update_flags
@command("update", "SERVICE", count=(1, 1))
@click.pass_context
def update(ctx: click.Context, session: Session, args: list[str], /, **flags: Any) -> None:
    """Update a service."""
    if flags["rollback"] and is_other_flag_given(given_names(ctx)):
        raise InvalidArgumentError("other flags may not be combined with --rollback")
    client = session.client
    reference = args[0]
    service = client.get(path("services", reference))
    spec = _roll_back(client, service) if flags["rollback"] else _update(client, service, flags)
    click.echo(reference)
    if not (flags["detach"] or _runs_later(spec, flags)):
        wait_on_service(
            client,
            reference,
            is_quiet=bool(flags["quiet"]),
            is_rollback=bool(flags["rollback"]),
            is_release=True,
        )


@plannable
@command("rollback", "SERVICE", count=(1, 1))
@switch("-d", "--detach", text="Exit immediately instead of waiting for the service to converge")
@switch("-q", "--quiet", text="Suppress progress output")
@switch("--last-good", text="Return to the last version that worked, not to the previous spec")
def rollback(
    session: Session, args: list[str], *, detach: bool, quiet: bool, last_good: bool
) -> None:
    """Revert changes to a service's configuration."""
    service = session.client.get(path("services", args[0]))
    if last_good:
        spec = _return_to_last_good(session.client, service)
    else:
        spec = _roll_back(session.client, service)
    click.echo(args[0])
    if not (detach or is_scheduled(spec)):
        wait_on_service(session.client, args[0], is_quiet=quiet, is_rollback=True, is_release=True)


def _runs_later(spec: Json, flags: dict[str, Any]) -> bool:
    """Whether not to wait, because the job runs only when it is next due.

    An explicit `--detach=false` waits for that run.
    """
    return is_scheduled(spec) and flags["detach"] is None and not flags.get("force")


def _update(client: Client, service: Json, flags: dict[str, Any]) -> Json:
    """Send the update that the flags describe, and return the new spec."""
    resolved = {
        **flags,
        "network_add": _resolve_networks(client, flags["network_add"]),
        "network_rm": [_fetch_network_id(client, name) for name in flags["network_rm"]],
        **_resolve_files(client, flags, "secret_add", "config_add"),
        "secret_rm": [name_of(client, "secret", given) for given in flags["secret_rm"]],
        "config_rm": [name_of(client, "config", given) for given in flags["config_rm"]],
    }
    spec = updated_spec(service["Spec"], resolved)
    image = spec["TaskTemplate"]["ContainerSpec"]["Image"]
    headers = auth_header(image) if flags["with_registry_auth"] else {}
    warning = ""
    if flags["image"]:
        spec, warning = _resolve_image(client, spec, headers, flags)
    query = {"keepSettings": "0"}  # what the flags have removed is meant to go
    if not headers:
        query["registryAuthFrom"] = "spec"
    show_warnings(post_update(client, service, spec, query, headers), warning)
    for port_warning in list_port_warnings(service["Spec"], flags):
        click.echo(port_warning, err=True)
    _warn_of_following(spec, flags["image"] or "")
    return spec


def _warn_of_following(spec: Json, typed_image: str) -> None:
    """Warn if the user gave a digest although the service updates its image automatically."""
    if "@" in typed_image and updates_image(spec.get("Labels") or {}):
        click.echo(f"the digest lasts only until {FOLLOW_IMAGE} finds a new image", err=True)


def _roll_back(client: Client, service: Json) -> Json:
    """Roll back to the previous spec, and return the restored spec."""
    query = {"registryAuthFrom": "spec", "rollback": "previous"}
    restored: Json = service.get("PreviousSpec") or {}
    image = restored.get("TaskTemplate", {}).get("ContainerSpec", {}).get("Image", "")
    if image.startswith(BUILT) and (stack := restored.get("Labels", {}).get(NAMESPACE_LABEL)):
        check_built(client, stack, image)
    show_warnings(post_update(client, service, service["Spec"], query), "")
    return restored


def _return_to_last_good(client: Client, service: Json) -> Json:
    """Roll back to the last version that worked, and return the restored spec."""
    query = {"version": str(service["Version"]["Index"])}
    target = path("swarmd", "services", service["ID"], "rollback")
    show_warnings(client.post(target, query=query), "")
    restored: Json = client.get(path("services", service["ID"]))["Spec"]
    return restored


def _resolve_image(
    client: Client, spec: Json, headers: dict[str, str], flags: dict[str, Any]
) -> tuple[Json, str]:
    """Return the spec with its image's digest, unless `--no-resolve-image`, and a warning or ""."""
    if flags["no_resolve_image"]:
        return tagged(spec), ""
    return Digests(client).pinned(spec, headers)


def _resolve_networks(client: Client, networks: Sequence[Json]) -> list[Json]:
    return [{**item, "Target": _fetch_network_id(client, item["Target"])} for item in networks]


def _fetch_network_id(client: Client, name: str) -> str:
    try:
        network = client.get(path("networks", name), {"scope": "swarm"})
    except ApiError as error:
        if not error.is_not_found:
            raise
        raise _missing_network(client, name, error) from error
    return str(network["Id"])


def _missing_network(client: Client, name: str, error: ApiError) -> InvalidArgumentError:
    advice = "Create it first"
    if client.find(path("networks", name)):
        advice = (
            "A network of that name exists only on this machine: choose another name, or remove "
            "it and create it again"
        )
    return InvalidArgumentError(f"{error}. {advice}: {creation_of(name)}")


def _resolve_files(
    client: Client, flags: dict[str, Any], secret_flag: str, config_flag: str
) -> dict[str, list[Json]]:
    """Return the flags' secrets and configs with their ids, including a credential spec's config."""
    configs = list(flags[config_flag])
    credentials = flags.get("credential_spec") or {}
    if "Config" in credentials:
        configs.append({"ConfigName": credentials["Config"], "Runtime": {}})
    references_by_flag = {
        secret_flag: _add_ids(client, flags[secret_flag], "secret"),
        config_flag: _add_ids(client, configs, "config"),
    }
    if "Config" in credentials:
        credentials_config = references_by_flag[config_flag][-1]  # It was appended above.
        credentials["Config"] = credentials_config["ConfigID"]
    return references_by_flag


def _add_ids(client: Client, references: Sequence[Json], kind: str) -> list[Json]:
    targets = [reference["File"]["Name"] for reference in references if "File" in reference]
    for target in targets:
        if targets.count(target) > 1:
            raise InvalidArgumentError(f"duplicate {kind} target for {target} not allowed")
    names = [reference[f"{kind.capitalize()}Name"] for reference in references]
    return with_ids(kind, references, named(client, kind, names))
