"""`swarmd service`: commands that manage services."""

from collections.abc import Mapping, Sequence
from functools import partial

import click

from swarmd.cli.command import (
    FORMAT_HELP,
    Parsed,
    Session,
    SeveralError,
    UsageError,
    command,
    repeated,
    switch,
)
from swarmd.cli.format.listing import Row, filter_value, listed, parsed_filters
from swarmd.cli.format.tables import Json, image_name, natural_key, short_id
from swarmd.cli.plan.dry_run import plannable
from swarmd.cli.remove import remove_each
from swarmd.client.http import Client, filters, path
from swarmd.client.polling import retry
from swarmd.client.services import is_scheduled, warnings_of
from swarmd.errors import InvalidArgumentError, SwarmError
from swarmd.lib.printable import one_line
from swarmd.model.networking.port_addresses import bracketed
from swarmd.model.settings import MAX, MIN, autoscaled_hint, is_autoscaled
lazy from swarmd.cli.flags.parse import unsigned
lazy from swarmd.cli.format.go_types import service_value
lazy from swarmd.cli.format.objects import inspect_all
lazy from swarmd.cli.format.pretty import pretty_service
lazy from swarmd.cli.format.tables import utc_now
lazy from swarmd.cli.format.tasks import Names, print_tasks
lazy from swarmd.cli.wait import wait_on_service

_COLUMNS = "{{.ID}}\t{{.Name}}\t{{.Mode}}\t{{.Replicas}}\t{{.Image}}\t{{.Ports}}"
_HEADINGS = {
    "ID": "ID",
    "Name": "NAME",
    "Mode": "MODE",
    "Replicas": "REPLICAS",
    "Image": "IMAGE",
    "Ports": "PORTS",
}
_RAW = {
    "id": "ID",
    "name": "Name",
    "mode": "Mode",
    "replicas": "Replicas",
    "image": "Image",
    "ports": "Ports",
}
_MODES = {
    "Global": "global",
    "Replicated": "replicated",
    "ReplicatedJob": "replicated job",
    "GlobalJob": "global job",
}


@command("ls")
@switch("-q", "--quiet", text="Only display IDs")
@repeated("-f", "--filter", "filter_", type=Parsed("filter", filter_value), text="Filter output")
@click.option("--format", "format_", default="", help=FORMAT_HELP)
def ls(
    session: Session, args: list[str], *, quiet: bool, filter_: Sequence[str], format_: str
) -> None:
    """List services."""
    del args
    services = listed_services(session.client, parsed_filters(filter_), is_quiet=quiet)
    click.echo(service_list(services, format_=format_, is_quiet=quiet), nl=False)


def listed_services(
    client: Client, wanted: Mapping[str, list[str]], *, is_quiet: bool
) -> list[Json]:
    """Return the matching services, with the counts of their tasks unless `is_quiet`."""
    query = filters(wanted)
    return client.list("/services", query if is_quiet else {**query, "status": "true"})


def service_list(services: Sequence[Json], *, format_: str, is_quiet: bool) -> str:
    """Format services sorted by name, as `service ls` and `stack services` print them."""
    ordered = sorted(services, key=lambda service: natural_key(service["Spec"]["Name"]))
    rows = [service_row(service, has_state=format_ in ("", "table")) for service in ordered]
    return listed(rows, _HEADINGS, format_=format_, default=_COLUMNS, is_quiet=is_quiet, raw=_RAW)


def service_row(service: Json, *, has_state: bool = False) -> Row:
    """Return a service's columns.

    `has_state` adds the state of a job or an update.  Without it the columns are exactly Docker's,
    which scripts parse.
    """
    spec = service["Spec"]
    mode = spec.get("Mode", {})
    image = spec.get("TaskTemplate", {}).get("ContainerSpec", {}).get("Image", "")
    return {
        "ID": short_id(service["ID"]),
        "Name": spec["Name"],
        "Mode": next((words for key, words in _MODES.items() if key in mode), ""),
        "Replicas": _format_replicas(service, mode, has_state=has_state)
        + (_update_note(service) if has_state else ""),
        "Image": image_name(image),
        "Ports": published_ports(service.get("Endpoint", {}).get("Ports") or []),
    }


def _update_note(service: Json) -> str:
    """Return a suffix such as " (canary)" or " (update paused)" for the REPLICAS column, or "".

    In those states, some tasks may run another image than the row shows.
    """
    status = service.get("UpdateStatus") or {}
    if status.get("Awaits") in ("promotion", "verdict"):
        return " (canary)"
    state = status.get("State", "")
    return {"paused": " (update paused)", "rollback_paused": " (rollback paused)"}.get(state, "")


def _format_replicas(service: Json, mode: Json, *, has_state: bool) -> str:
    status = service.get("ServiceStatus") or {}
    running = status.get("RunningTasks", 0)
    desired = status.get("DesiredTasks", 0)
    completed = status.get("CompletedTasks", 0)
    state = f", {status['JobState']}" if has_state and "JobState" in status else ""
    if "ReplicatedJob" in mode:
        total = mode["ReplicatedJob"].get("TotalCompletions", 0)
        return f"{running}/{desired} ({completed}/{total} completed{state})"
    if "GlobalJob" in mode:
        return f"{running}/{desired} ({completed}/{desired + completed} completed{state})"
    if is_autoscaled(labels := service["Spec"].get("Labels") or {}):
        return f"{running}/{desired} (auto {labels.get(MIN) or 1}-{labels.get(MAX)})"
    placement = service["Spec"].get("TaskTemplate", {}).get("Placement") or {}
    max_per_node = placement.get("MaxReplicas", 0) if "Replicated" in mode else 0
    return (
        f"{running}/{desired} (max {max_per_node} per node)"
        if max_per_node
        else f"{running}/{desired}"
    )


def published_ports(ports: Sequence[Json]) -> str:
    """Format ingress ports, consecutive ones as a range: "*:80-81->80-81/tcp, [::1]:90->9/udp"."""
    by_address: dict[str, list[Json]] = {}
    for port in ports:
        for address in port.get("HostIPs") or ("*",):
            by_address.setdefault(bracketed(address), []).append(port)
    return ", ".join(
        f"{address}:{_range_text(group)}"
        for address in sorted(by_address)
        for group in _group_into_ranges(by_address[address])
    )


def _group_into_ranges(ports: Sequence[Json]) -> list[list[tuple[int, int, str]]]:
    """Group the ingress ports into ranges, each a list of (published, target, protocol)."""
    groups: list[list[tuple[int, int, str]]] = []
    numbered = sorted(
        (port.get("Protocol", ""), port.get("PublishedPort", 0), port.get("TargetPort", 0))
        for port in ports
        if port.get("PublishMode") == "ingress"
    )
    for protocol, published, target in numbered:
        if groups and _continues(groups[-1], published, target, protocol):
            groups[-1].append((published, target, protocol))
        else:
            groups.append([(published, target, protocol)])
    return groups


def _continues(
    group: Sequence[tuple[int, int, str]], published: int, target: int, protocol: str
) -> bool:
    """Whether a port extends the range: it is the next one, with the same or the next target."""
    _, first_target, _ = group[0]
    last_published, last_target, last_protocol = group[-1]
    is_fan_in = target == last_target == first_target
    is_parallel = target == last_target + 1 and (len(group) == 1 or last_target != first_target)
    return (
        protocol == last_protocol and published == last_published + 1 and (is_fan_in or is_parallel)
    )


def _range_text(group: Sequence[tuple[int, int, str]]) -> str:
    (published, target, protocol) = group[0]
    (last_published, last_target, _) = group[-1]
    published_text = (
        str(published) if published == last_published else f"{published}-{last_published}"
    )
    target_text = str(target) if target == last_target else f"{target}-{last_target}"
    return f"{published_text}->{target_text}/{protocol}"


@command("ps", "SERVICE [SERVICE...]", count=(1, None))
@switch("--no-trunc", text="Do not truncate output")
@switch("--no-resolve", text="Do not map IDs to Names")
@switch("-q", "--quiet", text="Only display task IDs")
@repeated("-f", "--filter", "filter_", type=Parsed("filter", filter_value), text="Filter output")
@click.option("--format", "format_", default="", help="Pretty-print tasks using a Go template")
def ps(session: Session, args: list[str], *, filter_: Sequence[str], **shape: bool | str) -> None:
    """List the tasks of one or more services."""
    services, errors = _find_services(session.client, args)
    if not services:
        raise SeveralError(errors)
    task_filters = parsed_filters(filter_)
    task_filters.setdefault("service", []).extend(service["ID"] for service in services)
    task_filters = {**task_filters, **_resolve_self_filter(session.client, task_filters)}
    print_tasks(
        session.client.list("/tasks", filters(task_filters)),
        Names(session.client, is_resolving=not shape["no_resolve"]),
        utc_now(),
        format_=str(shape["format_"]),
        is_quiet=bool(shape["quiet"]),
        is_truncating=not (shape["no_trunc"] or shape["quiet"]),
    )
    if not (shape["quiet"] or shape["format_"]):
        for service in services:
            if (status := service.get("UpdateStatus") or {}).get("Awaits"):
                click.echo(one_line(f"{service['Spec']['Name']}: {status['Message']}"), err=True)
    if errors:
        raise SeveralError(errors)


def _resolve_self_filter(
    client: Client, task_filters: Mapping[str, list[str]]
) -> dict[str, list[str]]:
    """Return the `node` filter with this node's id in place of "self", or nothing without "self"."""
    if "self" not in task_filters.get("node", []):
        return {}
    own_id = client.fetch_swarm_info()["NodeID"]
    return {"node": [own_id if name == "self" else name for name in task_filters["node"]]}


def _find_services(client: Client, references: Sequence[str]) -> tuple[list[Json], list[str]]:
    """Return the services that match an id, a name or an id prefix, and an error for each miss."""
    by_id = client.list("/services", filters({"id": list(references)}))
    by_name = client.list("/services", filters({"name": list(references)}))
    services: list[Json] = []
    errors: list[str] = []
    for reference in references:
        exact = [service for service in by_id if service["ID"] == reference]
        exact += [service for service in by_name if service["Spec"]["Name"] == reference]
        matches = exact or [service for service in by_id if service["ID"].startswith(reference)]
        if len(matches) > 1 and not exact:
            raise InvalidArgumentError(f"multiple services found with provided prefix: {reference}")
        if not matches:
            errors.append(f"no such service: {reference}")
        services += matches[:1]
    return services, errors


@command("inspect", "SERVICE [SERVICE...]", count=(1, None))
@click.option("-f", "--format", "format_", default="", help=FORMAT_HELP)
@switch("--pretty", text="Print the information in a human friendly format")
def inspect(session: Session, args: list[str], *, format_: str, pretty: bool) -> None:
    """Display detailed information on one or more services."""
    client = session.client
    names = Names(client)

    def find(reference: str) -> Json:
        service = client.find(path("services", reference), {"insertDefaults": "true"})
        if service is None:
            raise InvalidArgumentError(f"Error: no such service: {reference}")
        return service

    inspect_all(
        args,
        find,
        format_=format_,
        value_of=service_value,
        pretty=(lambda service: pretty_service(service, names.network)) if pretty else None,
    )


@command("rm", "SERVICE [SERVICE...]", count=(1, None))
def rm(session: Session, args: list[str]) -> None:
    """Remove one or more services."""
    remove_each(args, lambda reference: session.client.delete(path("services", reference)))


@plannable
@command("scale", "SERVICE=REPLICAS [SERVICE=REPLICAS...]", count=(1, None))
@switch("-d", "--detach", text="Exit immediately instead of waiting for the service to converge")
def scale(session: Session, args: list[str], *, detach: bool) -> None:
    """Scale one or multiple replicated services."""
    for arg in args:
        _check_scale(arg)
    problems: list[str] = []
    awaited: list[str] = []
    for arg in args:
        reference, _, text = arg.partition("=")
        try:
            replicas = unsigned(text)
        except InvalidArgumentError as error:
            problems.append(f"{reference}: invalid replicas value {text}: {error}")
            continue
        try:
            spec = _scale(session.client, reference, replicas)
        except SwarmError as error:
            problems.append(f"{reference}: {error}")
            continue
        click.echo(f"{reference} scaled to {replicas}")
        scaled_service = retry(partial(session.client.get, path("services", reference)))
        if _update_note(scaled_service):
            click.echo(f"its update stays paused: swarmd service explain {reference}", err=True)
        elif not (detach or is_scheduled(spec)):
            awaited.append(reference)
    for reference in awaited:
        try:
            wait_on_service(session.client, reference, is_quiet=False)
        except SwarmError as error:
            problems.append(f"{reference}: {error}")
    if problems:
        raise SeveralError(problems)


def _check_scale(arg: str) -> None:
    name, equals, replicas = arg.partition("=")
    if not (name and equals and replicas):
        raise UsageError(
            f"invalid scale specifier '{arg}'.\nSee 'swarmd service scale --help'.\n\n"
            "Usage:  swarmd service scale SERVICE=REPLICAS [SERVICE=REPLICAS...]\n\n"
            "Scale one or multiple replicated services",
            1,
        )


def _scale(client: Client, reference: str, replicas: int) -> Json:
    service = client.get(path("services", reference))
    spec = service["Spec"]
    if is_autoscaled(spec.get("Labels") or {}):
        raise InvalidArgumentError(autoscaled_hint(spec["Name"]))
    mode = spec["Mode"]
    if "Replicated" in mode:
        mode = {"Replicated": {**mode["Replicated"], "Replicas": replicas}}
    elif "ReplicatedJob" in mode:
        mode = {"ReplicatedJob": {**mode["ReplicatedJob"], "TotalCompletions": replicas}}
    else:
        raise InvalidArgumentError("scale can only be used with replicated or replicated-job mode")
    scaled = {**spec, "Mode": mode}
    show_warnings(post_update(client, service, scaled), "", about=spec["Name"])
    return scaled


def post_update(
    client: Client,
    service: Json,
    spec: Json,
    query: Mapping[str, str] | None = None,
    headers: Mapping[str, str] | None = None,
) -> object:
    """Write a service's new spec, and return the answer for `show_warnings`."""
    return client.post(
        path("services", service["ID"], "update"),
        spec,
        {"version": str(service["Version"]["Index"]), **(query or {})},
        headers,
    )


def show_warnings(answer: object, warning: str, *, about: str = "") -> None:
    """Print the warnings of a create's or update's answer, and the client's own if there is one."""
    for text in warnings_of(answer, warning, about=about):
        click.echo(text, err=True)
