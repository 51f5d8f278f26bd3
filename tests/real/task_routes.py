"""Leads a host's own traffic into an overlay."""

from swarmd.ingress.marks import OVERLAY_TABLE
from tools.lab.lab import Lab


def route_to_tasks(lab: Lab, host: str, *addresses: str) -> None:
    """Let all programs of a host reach these tasks, as only swarmd's own do otherwise."""
    for address in addresses:
        found = lab.run(host, f"ip route show table {OVERLAY_TABLE} match {address}".split())
        lab.run(host, ["ip", "route", "add", address, "dev", found.split(" dev ")[1].split()[0]])
