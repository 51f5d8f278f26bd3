"""`swarmd stats` without a container: what each service uses on each node.

`docker stats` needs a stream for each container, so it cannot show a whole swarm.
"""

import sys

import click

from swarmd.cli.format.tables import natural_key, table
from swarmd.client.http import Client, Json
from swarmd.client.polling import pause, poll
from swarmd.lib.golang import size_text
from swarmd.lib.printable import one_line

#: The nodes take a sample this often.
_PERIOD_S = 5.0
#: The manager asks every node, so the period grows with the size of a large swarm.
_PERIOD_PER_NODE_S = 0.03
_HEADER = ("SERVICE", "NODE", "TASKS", "CPU %", "MEM USAGE", "CONNECTIONS/S")


def is_available(client: Client) -> bool:
    """Whether the daemon is a swarmd manager."""
    return bool(client.fetch_swarm_info().get("ControlAvailable")) and client.is_swarmd()


def show(client: Client, *, is_once: bool) -> None:
    """Print the table once, or until interrupted."""
    usage, names = _read(client)
    _print(usage, names, clears=not is_once)
    if is_once:
        return
    interval_s = max(_PERIOD_S, _PERIOD_PER_NODE_S * len(usage["Nodes"]))
    pause(interval_s)
    for usage, names in poll(lambda: _read(client), interval_s=interval_s):
        _print(usage, names, clears=True)


def _read(client: Client) -> tuple[Json, dict[str, str]]:
    """Return the usage, and the names of services and nodes by their ids."""
    usage = client.get("/swarmd/usage", {"services": "1"})
    names = {service["ID"]: service["Spec"]["Name"] for service in client.list("/services")}
    for node in client.list("/nodes"):
        names[node["ID"]] = one_line(node.get("Description", {}).get("Hostname") or node["ID"])
    return usage, names


def _print(usage: Json, names: dict[str, str], *, clears: bool) -> None:
    rows = [
        (
            names.get(service_id, service_id),
            names.get(node_id, node_id),
            str(load["Tasks"]),
            f"{load['Cores']:.2%}",
            size_text(int(load["MemoryBytes"])),
            f"{load['Connections']:.1f}",
        )
        for node_id, node in usage["Nodes"].items()
        for service_id, load in node["Services"].items()
    ]
    rows.sort(key=lambda row: (natural_key(row[0]), natural_key(row[1])))
    if clears and sys.stdout.isatty():
        click.clear()
    click.echo(table([_HEADER, *rows]).rstrip("\n"))
    if missing := sorted(names.get(node_id, node_id) for node_id in usage["Missing"]):
        click.echo(f"These nodes did not report their usage: {', '.join(missing)}", err=True)
