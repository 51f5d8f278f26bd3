"""`swarmd network`: the networks of the swarm, and those of the engine that answers."""

import sys
from collections.abc import Sequence
from typing import Any

import click

from swarmd.cli.command import (
    FORMAT_HELP,
    Command,
    Parsed,
    Session,
    command,
    repeated,
    switch,
)
from swarmd.cli.flags.parse import key_values, label
from swarmd.cli.format.listing import LabelsCell, Row, filter_value, listed, parsed_filters
from swarmd.cli.format.tables import Json, go_time, json_text, natural_key, short_id
from swarmd.cli.remove import remove_each
from swarmd.client.http import ApiError, filters, path
from swarmd.lib.printable import one_line
lazy from swarmd.cli.flags.ipam import pools
lazy from swarmd.cli.format.go_types import network_value
lazy from swarmd.cli.format.objects import inspect_all

_COLUMNS = "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}"
_HEADINGS = {
    "ID": "NETWORK ID",
    "Name": "NAME",
    "Driver": "DRIVER",
    "Scope": "SCOPE",
    "IPv4": "IPV4",
    "IPv6": "IPV6",
    "Internal": "INTERNAL",
    "Labels": "LABELS",
    "CreatedAt": "CREATED AT",
}
_RAW = {"network_id": "ID", "name": "Name", "driver": "Driver", "scope": "Scope"}
_PRUNE_WARNING = (
    "WARNING! This will remove all custom networks not used by at least one container.\n"
    "Are you sure you want to continue?"
)
_INGRESS_WARNING = (
    "WARNING! Before removing the routing-mesh network, make sure all the nodes in your swarm run "
    "the same docker engine version. Otherwise, removal may not be effective and functionality of "
    "newly create ingress networks will be impaired.\nAre you sure you want to continue?"
)


def _add_address_flags(create_command: Command) -> Command:
    """Add the flags that configure a network's addresses."""
    for names, text in (
        ("--subnet", "Subnet in CIDR format that represents a network segment"),
        ("--ip-range", "Allocate container ip from a sub-range"),
        ("--gateway", "IPv4 or IPv6 Gateway for the master subnet"),
        ("--aux-address", "Auxiliary IPv4 or IPv6 addresses used by Network driver"),
        ("--ipam-opt", "Set IPAM driver specific options"),
    ):
        create_command.params.append(click.Option([names], multiple=True, help=text))
    create_command.params.append(
        click.Option(["--ipam-driver"], default="default", help="IP Address Management Driver")
    )
    return create_command


@_add_address_flags
@command("create", "NETWORK", count=(1, 1))
@click.option(
    "-d",
    "--driver",
    help='Driver to manage the Network (default "overlay", a network of the whole swarm; '
    '"bridge" makes one for the containers of this machine, as docker does by default)',
)
@repeated("-o", "--opt", text="Set driver specific options")
@repeated("--label", type=Parsed("list", label), text="Set metadata on a network")
@switch("--internal", text="Restrict external access to the network")
@switch("--ipv4", text="Enable or disable IPv4 address assignment (default true)", default=None)
@switch("--ipv6", text="Enable or disable IPv6 address assignment", default=None)
@switch("--attachable", text="Enable manual container attachment")
@switch("--ingress", text="Create swarm routing-mesh network")
@click.option("--scope", default="", help="Control the network's scope")
@switch("--config-only", text="Create a configuration only network")
@click.option("--config-from", default="", help="The network from which to copy the configuration")
def create(session: Session, args: list[str], /, **flags: Any) -> None:
    """Create a network."""
    answer = session.client.post("/networks/create", _build_create_request(args[0], flags))
    assert isinstance(answer, dict)
    if answer.get("Warning"):
        click.echo(one_line(f"WARNING: {answer['Warning']}"), err=True)
    click.echo(answer["Id"])


def _build_create_request(name: str, flags: dict[str, Any]) -> Json:
    """Build the body of `POST /networks/create`."""
    # A config-only network belongs to one engine, like every local network.
    is_local = flags["config_only"] or flags["scope"] == "local"
    optional = {
        "EnableIPv4": flags["ipv4"],
        "EnableIPv6": flags["ipv6"],
        "ConfigFrom": {"Network": flags["config_from"]} if flags["config_from"] else None,
    }
    addresses = pools(
        _split_commas(flags["subnet"]),
        _split_commas(flags["ip_range"]),
        _split_commas(flags["gateway"]),
        key_values(flags["aux_address"]),
    )
    return {
        "Name": name,
        "Driver": flags["driver"] or ("bridge" if is_local else "overlay"),
        "Scope": flags["scope"],
        "IPAM": {
            "Driver": flags["ipam_driver"],
            "Options": key_values(flags["ipam_opt"]),
            "Config": addresses,
        },
        "Internal": flags["internal"],
        "Attachable": flags["attachable"],
        "Ingress": flags["ingress"],
        "ConfigOnly": flags["config_only"],
        "Options": key_values(flags["opt"]),
        "Labels": key_values(flags["label"]),
        **{member: value for member, value in optional.items() if value is not None},
    }


def _split_commas(given: Sequence[str]) -> list[str]:
    return [part.strip() for text in given for part in text.split(",")]


@command("ls")
@switch("-q", "--quiet", text="Only display network IDs")
@switch("--no-trunc", text="Do not truncate the output")
@repeated(
    "-f",
    "--filter",
    "filter_",
    type=Parsed("filter", filter_value),
    text='Provide filter values (e.g. "driver=bridge")',
)
@click.option("--format", "format_", default="", help=FORMAT_HELP)
def ls(
    session: Session, args: list[str], *, filter_: Sequence[str], format_: str, **shape: bool
) -> None:
    """List networks."""
    del args
    networks = session.client.list("/networks", filters(parsed_filters(filter_)))
    networks.sort(key=lambda network: natural_key(network["Name"]))
    rows = [_row(network, is_truncating=not shape["no_trunc"]) for network in networks]
    text = listed(
        rows, _HEADINGS, format_=format_, default=_COLUMNS, is_quiet=shape["quiet"], raw=_RAW
    )
    click.echo(text, nl=False)


def _row(network: Json, *, is_truncating: bool) -> Row:
    return {
        "ID": short_id(network["Id"]) if is_truncating else network["Id"],
        "Name": network["Name"],
        "Driver": network.get("Driver", ""),
        "Scope": network.get("Scope", ""),
        "IPv4": json_text(network.get("EnableIPv4", True)),
        "IPv6": json_text(network.get("EnableIPv6", False)),
        "Internal": json_text(network.get("Internal", False)),
        "Labels": LabelsCell(network.get("Labels") or {}),
        "CreatedAt": go_time(network.get("Created", "")),
    }


@command("inspect", "NETWORK [NETWORK...]", count=(1, None))
@click.option("-f", "--format", "format_", default="", help=FORMAT_HELP)
@switch("-v", "--verbose", text="Verbose output for diagnostics")
def inspect(session: Session, args: list[str], *, format_: str, verbose: bool) -> None:
    """Display detailed information on one or more networks."""
    query = {"verbose": "true"} if verbose else None
    inspect_all(
        args,
        lambda reference: session.client.get(path("networks", reference), query),
        format_=format_,
        value_of=network_value,
        pretty=None,
    )


@command("rm", "NETWORK [NETWORK...]", count=(1, None))
@switch("-f", "--force", text="Do not error if the network does not exist")
def rm(session: Session, args: list[str], *, force: bool) -> None:
    """Remove one or more networks."""
    client = session.client

    def should_remove(reference: str) -> bool:
        try:
            network = client.get(path("networks", reference))
        except ApiError as error:
            return not (force and error.is_not_found)
        return not network.get("Ingress") or _is_confirmed(_INGRESS_WARNING)

    remove_each(
        filter(should_remove, args), lambda reference: client.delete(path("networks", reference))
    )


@command("prune")
@switch("-f", "--force", text="Do not prompt for confirmation")
@repeated(
    "--filter",
    "filter_",
    type=Parsed("filter", filter_value),
    text='Provide filter values (e.g. "until=<timestamp>")',
)
def prune(session: Session, args: list[str], *, force: bool, filter_: Sequence[str]) -> None:
    """Remove all unused networks."""
    del args
    if not force and not _is_confirmed(_PRUNE_WARNING):
        return
    answer = session.client.post("/networks/prune", query=filters(parsed_filters(filter_)))
    assert isinstance(answer, dict)
    if deleted := answer.get("NetworksDeleted"):
        click.echo("\n".join(["Deleted Networks:", *deleted, ""]))


def _is_confirmed(question: str) -> bool:
    """Ask, and return whether the user typed `y`.  The end of the input counts as no."""
    click.echo(f"{question} [y/N] ", nl=False)
    return sys.stdin.readline().strip().lower() == "y"
