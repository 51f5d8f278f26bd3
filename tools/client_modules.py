"""Prints the files that the client's commands may import, which `make lint` checks as on a Mac."""

import sys
from pathlib import Path

import grimp

_ROOT = Path(__file__).parents[1]
#: The command line finds its commands by their names, so all of its modules count.
_PACKAGES = ("swarmd.cli", "swarmd.client", "swarmd.console")
#: Imports that happen only on a node: the daemon, its helpers, and the check of its host.
_ONLY_ON_LINUX = {
    "swarmd.cli.commands.daemon": {"swarmd.daemon.launch"},
    "swarmd.cli.commands.doctor": {
        "swarmd.api.extensions.doctor_report",
        "swarmd.health.doctor.checks",
    },
    "swarmd.cli.commands.background": {
        "swarmd.dataplane.dns.standby",
        "swarmd.deploy.follower",
        "swarmd.health.notify.sender",
        "swarmd.ingress.ipv6_relay.main",
        "swarmd.routes.dns_provider",
    },
}


def list_modules() -> list[str]:
    """Return the client's modules, and all that they import, also lazily."""
    graph = grimp.build_graph("swarmd", cache_dir=None)
    pending = [module for package in _PACKAGES for module in graph.find_descendants(package)]
    found = set()
    while pending:
        module = pending.pop()
        if module not in found:
            found.add(module)
            imported = graph.find_modules_directly_imported_by(module)
            pending += imported - _ONLY_ON_LINUX.get(module, set())
    return sorted(found)


def main() -> None:
    """Print one path a line."""
    for module in list_modules():
        path = Path(*module.split("."))
        file = path / "__init__.py" if (_ROOT / path).is_dir() else path.with_suffix(".py")
        sys.stdout.write(f"{file}\n")


if __name__ == "__main__":
    main()
