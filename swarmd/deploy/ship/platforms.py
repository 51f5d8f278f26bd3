"""Chooses the platform that a service's image is built for.  Pure."""

from collections.abc import Iterable

from swarmd.compose import api
from swarmd.engine.archive import platform_of

_MAX_NAMES_SHOWN = 3


def node_platforms(nodes: Iterable[api.Node]) -> dict[str, list[str]]:
    """Return the host names of the nodes that may get tasks, by their platform."""
    hostnames_by_platform: dict[str, list[str]] = {}
    described = [
        node for node in nodes if node["Description"].get("Platform", {}).get("Architecture")
    ]
    usable = [node for node in described if node["Spec"]["Availability"] != "drain"]
    for node in usable or described:
        platform = platform_of(node["Description"]["Platform"]["Architecture"])
        hostnames_by_platform.setdefault(platform, []).append(node["Description"]["Hostname"])
    return hostnames_by_platform


def architecture_of(platform: str) -> str:
    """Return a platform's architecture, or an empty string if the platform is not Linux.

    For example, both `linux/arm64/v8` and `linux/aarch64` give `arm64`.
    """
    system, _, rest = platform.partition("/")
    if system != "linux":
        return ""
    architecture, _, _variant = rest.partition("/")
    normalized_platform = platform_of(architecture)
    return normalized_platform.split("/")[1]


def chosen(asked: str, nodes: dict[str, list[str]]) -> str:
    """Choose the platform to build for.  Raises ValueError.

    `asked` is the platform in the Compose file, if any, and `nodes` is the result of
    `node_platforms`.
    """
    node_summary = " and ".join(
        f"{platform} ({_abbreviate_names(nodes[platform])})" for platform in sorted(nodes)
    )
    if not nodes:
        raise ValueError("no node has reported its architecture yet: try again in a moment")
    if asked and architecture_of(asked) not in map(architecture_of, nodes):
        raise ValueError(f"no node runs {asked}, the nodes are {node_summary}: change the platform")
    if not asked and len(nodes) > 1:
        most_common = max(sorted(nodes), key=lambda platform: len(nodes[platform]))
        raise ValueError(
            f"the nodes are {node_summary}, and a built image has one platform: give the service a key "
            f"such as `platform: {most_common}`, and it runs only on those nodes"
        )
    return asked or next(iter(nodes))


def _abbreviate_names(names: list[str]) -> str:
    return ", ".join(sorted(names)[:_MAX_NAMES_SHOWN]) + (
        ", …" if len(names) > _MAX_NAMES_SHOWN else ""
    )
