"""Chooses the platform that a service's image is built for.  Pure."""

from collections.abc import Iterable

from swarmd.compose import api
from swarmd.engine.archive import platform_of

_NAMED = 3


def node_platforms(nodes: Iterable[api.Node]) -> dict[str, list[str]]:
    """The host names of the nodes that may get tasks, by their platform."""
    found: dict[str, list[str]] = {}
    described = [
        node for node in nodes if node["Description"].get("Platform", {}).get("Architecture")
    ]
    usable = [node for node in described if node["Spec"]["Availability"] != "drain"]
    for node in usable or described:
        platform = platform_of(node["Description"]["Platform"]["Architecture"])
        found.setdefault(platform, []).append(node["Description"]["Hostname"])
    return found


def architecture_of(platform: str) -> str:
    """`linux/arm64/v8` → `arm64`, also from `linux/aarch64`; empty if it is not for Linux."""
    system, _, rest = platform.partition("/")
    return platform_of(rest.partition("/")[0]).split("/")[1] if system == "linux" else ""


def chosen(asked: str, nodes: dict[str, list[str]]) -> str:
    """The platform to build for; `asked` is the file's, if any.  Raises ValueError."""
    listed = " and ".join(f"{platform} ({_some(nodes[platform])})" for platform in sorted(nodes))
    if not nodes:
        raise ValueError("no node has reported its architecture yet: try again in a moment")
    if asked and architecture_of(asked) not in map(architecture_of, nodes):
        raise ValueError(f"no node runs {asked}, the nodes are {listed}: change the platform")
    if not asked and len(nodes) > 1:
        most = max(sorted(nodes), key=lambda platform: len(nodes[platform]))
        raise ValueError(
            f"the nodes are {listed}, and a built image has one platform: give the service a key "
            f"such as `platform: {most}`, and it runs only on those nodes"
        )
    return asked or next(iter(nodes))


def _some(names: list[str]) -> str:
    return ", ".join(sorted(names)[:_NAMED]) + (", …" if names[_NAMED:] else "")
