"""Inspects a task's container, and finds out which of its volumes other nodes may share.

The service's spec does not tell whether an `external` volume is remote, because the user has created
that volume on each node.  So the engine is asked: a volume counts as remote if its driver is a
plug-in, or if it has driver options, as an NFS mount does.
"""

from msgspec.structs import replace

from swarmd.ports import Container, Engine


async def inspect_with_volumes(engine: Engine, reference: str) -> Container | None:
    """Inspect a container, and fill in its `remote_volumes` if it is running."""
    container = await engine.inspect_container(reference)
    if container is None or container.status != "running" or not container.volume_drivers:
        return container
    remote = [
        name
        for name, driver in sorted(container.volume_drivers.items())
        # A plug-in's volume is not inspected, because the plug-in may be slow to answer.
        if driver != "local" or await _has_options(engine, name)
    ]
    return replace(container, remote_volumes=tuple(remote))


async def _has_options(engine: Engine, name: str) -> bool:
    volume = await engine.inspect_volume(name)
    return volume is not None and bool(volume.options)
