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
    """The driver and options that a mount wants its volume to have; None = it takes any."""
    options = mount.volume_options
    driver = options.driver_config if options else None
    if mount.type != "volume" or not mount.source or driver is None:
        return None
    return driver if driver.name or driver.options else None


def volume_conflict(mount: Mount, there: Volume) -> str:
    """The task's error text if the existing volume differs from the mount's; otherwise empty.

    Option values are left out: those of a network share contain passwords.
    """
    wished = wished_driver(mount)
    found = _differences(wished, there) if wished else []
    if not found:
        return ""
    return (
        f"volume {there.name} is on this node already, made with other options "
        f"({', '.join(found)}): to keep its data, give the mount its former options. For new "
        "options, give the volume another name: it starts empty"
    )


def _differences(wished: Driver, there: Volume) -> list[str]:
    if wished.name and _full(wished.name) != _full(there.driver):
        return [f"driver {there.driver}, not {wished.name}"]
    # A plugin's volume that another node made is known here without its options.
    is_told = there.driver == _LOCAL or bool(there.options)
    if not wished.options or not is_told:
        return []
    names = sorted({*wished.options, *there.options})
    return [
        _named(name, wished.options, there.options)
        for name in names
        if _parts(wished.options, name) != _parts(there.options, name)
    ]


def _full(driver: str) -> str:
    """Plugins are called by an image's name, and have its default tag."""
    return driver if driver == _LOCAL or ":" in driver else f"{driver}:latest"


def _named(name: str, wished: Labels, there: Labels) -> str:
    """`device`, or of a list like mount's `-o size=1m,uid=1000` those that differ: `o: size`."""
    differing = _parts(wished, name) ^ _parts(there, name)
    parts = sorted({part.partition("=")[0] for part in differing if "=" in part})
    return f"{name}: {', '.join(parts)}" if parts else name


def _parts(options: Labels, name: str) -> set[str]:
    """A list like mount's means the same in any order."""
    return set(options.get(name, "").split(","))
