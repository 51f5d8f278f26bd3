"""Compares a volume that a task requests with the node's existing volume of that name.

The engine reuses an existing volume and silently ignores different options.  A task would then keep
writing to the old server, or within the old size.
"""

from swarmd.model.base import Labels
from swarmd.model.spec import Driver, Mount
from swarmd.ports import Volume

#: The driver that every engine has.
_LOCAL = "local"


def wished_driver(mount: Mount) -> Driver | None:
    """Return the driver and options that a mount wants for its volume, or None if any will do."""
    options = mount.volume_options
    driver = options.driver_config if options else None
    if mount.type != "volume" or not mount.source or driver is None:
        return None
    return driver if driver.name or driver.options else None


def volume_conflict(mount: Mount, there: Volume) -> str:
    """Return the task's error text if the existing volume differs from the mount's, or else "".

    Option values are left out: those of a network share contain passwords.
    """
    requested = wished_driver(mount)
    differences = _list_differences(requested, there) if requested else []
    if not differences:
        return ""
    return (
        f"volume {there.name} is on this node already, made with other options "
        f"({', '.join(differences)}): to keep its data, give the mount its former options. For new "
        "options, give the volume another name: it starts empty"
    )


def _list_differences(requested: Driver, existing: Volume) -> list[str]:
    if requested.name and _add_default_tag(requested.name) != _add_default_tag(existing.driver):
        return [f"driver {existing.driver}, not {requested.name}"]
    # A plugin's volume that another node made is known here without its options.
    has_known_options = existing.driver == _LOCAL or bool(existing.options)
    if not requested.options or not has_known_options:
        return []
    names = sorted({*requested.options, *existing.options})
    return [
        _describe_option(name, requested.options, existing.options)
        for name in names
        if _split_option(requested.options, name) != _split_option(existing.options, name)
    ]


def _add_default_tag(driver: str) -> str:
    """Add `:latest` where it is missing, because a plugin is named like an image."""
    return driver if driver == _LOCAL or ":" in driver else f"{driver}:latest"


def _describe_option(name: str, requested: Labels, existing: Labels) -> str:
    """Name an option that differs, without its value.

    For a list such as `o=size=1m,uid=1000`, also name the entries that differ, as in `o: size`.
    """
    differing = _split_option(requested, name) ^ _split_option(existing, name)
    parts = sorted({part.partition("=")[0] for part in differing if "=" in part})
    return f"{name}: {', '.join(parts)}" if parts else name


def _split_option(options: Labels, name: str) -> set[str]:
    """Split an option's value into a set, because the order of mount options does not matter."""
    return set(options.get(name, "").split(","))
