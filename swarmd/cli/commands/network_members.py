"""`swarmd network connect` and `disconnect`, for standalone containers."""

from typing import Any

import click

from swarmd.cli.command import Parsed, Session, command, repeated, switch
from swarmd.cli.flags.parse import integer, key_values
from swarmd.client.http import path


@command("connect", "NETWORK CONTAINER", count=(2, 2))
@repeated("--alias", text="Add network-scoped alias for the container")
@repeated("--driver-opt", text="Driver options for the network")
@click.option(
    "--gw-priority",
    type=Parsed("int", integer),
    default=0,
    help="Highest gw-priority provides the default gateway. Accepts positive and negative values.",
)
@click.option("--ip", default="", help='IPv4 address (e.g., "172.30.100.104")')
@click.option("--ip6", default="", help='IPv6 address (e.g., "2001:db8::33")')
@repeated("--link", text="Add link to another container")
@repeated("--link-local-ip", text="Add a link-local address for the container")
def connect(session: Session, args: list[str], /, **flags: Any) -> None:
    """Connect a container to a network."""
    network, container = args
    addresses = {
        "IPv4Address": flags["ip"],
        "IPv6Address": flags["ip6"],
        "LinkLocalIPs": list(flags["link_local_ip"]),
    }
    endpoint = {
        "IPAMConfig": {name: value for name, value in addresses.items() if value},
        "Aliases": list(flags["alias"]),
        "Links": list(flags["link"]),
        "DriverOpts": key_values(flags["driver_opt"]),
        "GwPriority": flags["gw_priority"],
    }
    body = {
        "Container": container,
        "EndpointConfig": {name: value for name, value in endpoint.items() if value},
    }
    session.client.post(path("networks", network, "connect"), body)


@command("disconnect", "NETWORK CONTAINER", count=(2, 2))
@switch("-f", "--force", text="Force the container to disconnect from a network")
def disconnect(session: Session, args: list[str], *, force: bool) -> None:
    """Disconnect a container from a network."""
    network, container = args
    body = {"Container": container, "Force": force}
    session.client.post(path("networks", network, "disconnect"), body)
