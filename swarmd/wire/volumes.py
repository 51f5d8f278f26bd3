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
    wished = wished_driver(mount)
    found = _list_differences(wished, there) if wished else []
    if not found:
        return ""
    return (
        f"volume {there.name} is on this node already, made with other options "
        f"({', '.join(found)}): to keep its data, give the mount its former options. For new "
        "options, give the volume another name: it starts empty"
    )


def _list_differences(wished: Driver, there: Volume) -> list[str]:
    if wished.name and _add_default_tag(wished.name) != _add_default_tag(there.driver):
        return [f"driver {there.driver}, not {wished.name}"]
    # A plugin's volume that another node made is known here without its options.
    has_known_options = there.driver == _LOCAL or bool(there.options)
    if not wished.options or not has_known_options:
        return []
    names = sorted({*wished.options, *there.options})
    return [
        _describe_option(name, wished.options, there.options)
        for name in names
        if _split_option(wished.options, name) != _split_option(there.options, name)
    ]


def _add_default_tag(driver: str) -> str:
    """Add `:latest` where it is missing, because a plugin is named like an image."""
    return driver if driver == _LOCAL or ":" in driver else f"{driver}:latest"


def _describe_option(name: str, wished: Labels, there: Labels) -> str:
    """Name an option that differs, without its value.

    For a list such as `o=size=1m,uid=1000`, also name the entries that differ, as in `o: size`.
    """
    differing = _split_option(wished, name) ^ _split_option(there, name)
    parts = sorted({part.partition("=")[0] for part in differing if "=" in part})
    return f"{name}: {', '.join(parts)}" if parts else name


def _split_option(options: Labels, name: str) -> set[str]:
    """Split an option's value into a set, because the order of mount options does not matter."""
    return set(options.get(name, "").split(","))
