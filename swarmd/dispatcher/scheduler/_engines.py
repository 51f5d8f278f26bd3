"""Checks whether a node's engine has the plugins and the platform that a spec needs."""

from swarmd.model.node import Node
from swarmd.model.spec import Platform, ServiceSpec

#: Architectures that have two names.
_ARCH_ALIASES = {"x86_64": "amd64", "aarch64": "arm64"}


def list_needed_plugins(spec: ServiceSpec) -> set[tuple[str, str]]:
    """Return the type and name of each plugin that the spec names."""
    template = spec.task_template
    needed: set[tuple[str, str]] = set()
    mounts = template.container_spec.mounts if template.container_spec else ()
    for mount in mounts:
        driver = mount.volume_options.driver_config if mount.volume_options else None
        if mount.type == "volume" and driver and driver.name not in ("", "local"):
            needed.add(("Volume", driver.name))
    needed |= {
        ("Network", config.node_local.driver) for config in template.networks if config.node_local
    }
    if template.log_driver and template.log_driver.name not in ("", "none"):
        needed.add(("Log", template.log_driver.name))
    return needed


def has_plugins(node: Node, needed: set[tuple[str, str]]) -> bool:
    """Return whether the node has these plugins.  What it has not reported is assumed present."""
    if node.description is None:
        return True
    installed = {(plugin.type, plugin.name) for plugin in node.description.engine.plugins}
    has_log_plugins = any(kind == "Log" for kind, _ in installed)
    return all(
        (kind, name) in installed
        or (kind, f"{name}:latest") in installed
        or (kind == "Log" and not has_log_plugins)
        for kind, name in needed
    )


def matches_platform(wanted: Platform, actual: Platform) -> bool:
    """Return whether a node's platform is one that the spec allows."""
    required_arch = _ARCH_ALIASES.get(wanted.architecture, wanted.architecture)
    actual_arch = _ARCH_ALIASES.get(actual.architecture, actual.architecture)
    return required_arch in ("", actual_arch) and wanted.os in ("", actual.os)
