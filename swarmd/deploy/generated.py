"""Keeps generated secrets and the data that depends on them together, in deployments and removals.

swarmd generates such a secret, for example a database's password, when it is first deployed.  The
data is then set up with that value, so the secret must last as long as the data does.
"""

from collections.abc import Callable, Container, Sequence
from typing import cast

from swarmd import compose
from swarmd.client.http import Client, filters, path
from swarmd.client.polling import retry
from swarmd.compose import api
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.mounts import find_uses
from swarmd.deploy.facts import ClientFacts
from swarmd.deploy.messages import Messages
from swarmd.deploy.planner import generated
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import BACKUP_TO
from swarmd.model.storage.operation import KEPT_SUFFIX
from swarmd.model.storage.writers import is_within


def check_generated(
    client: Client,
    specs: compose.StackSpecs,
    warn: Callable[[str], None],
    *,
    is_take_over: bool = False,
    supplied: Container[str] = (),
) -> None:
    """Refuse to generate a password for data that was set up with another.  Raises SwarmError."""
    generated.check_generated(
        ClientFacts(client), specs, warn, is_take_over=is_take_over, supplied=supplied
    )


def list_generated(client: Client, stack: str, external: Container[tuple[str, str]]) -> list[str]:
    """Return the names of the stack's own generated secrets."""
    query = filters({"label": [f"{NAMESPACE_LABEL}={stack}"]})
    specs = (secret["Spec"] for secret in cast("list[api.Payload]", client.list("/secrets", query)))
    names = (spec["Name"] for spec in specs if spec.get("Generator"))
    return sorted(name for name in names if ("secret", name) not in external)


def may_leave_data(
    stack: str, swarm: Swarm, loaded: compose.Loaded | None, removed: Sequence[api.Volume]
) -> bool:
    """Return whether the project may still have data after `down --volumes` removes these volumes."""
    project_volumes = {volume["Name"] for volume in removed}
    deleted_volumes = {name for name in project_volumes if not KEPT_SUFFIX.search(name)}
    remaining_volumes = {
        volume["Name"] for volume in retry(swarm.volumes)["Volumes"]
    } - deleted_volumes
    if any(name.startswith(f"{stack}_") or name in project_volumes for name in remaining_volumes):
        return True
    if swarm.services:
        return any(_stores_elsewhere(spec, remaining_volumes) for spec in swarm.services.values())
    return loaded is None or _declares_other_storage(loaded)


def _stores_elsewhere(spec: api.ServiceSpec, staying: Container[str]) -> bool:
    return any(
        mount.get("Type") == "bind"
        or mount.get("Source") in staying
        or mount.get("VolumeOptions", {}).get("DriverConfig", {}).get("Options")
        for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
        if not mount.get("ReadOnly")
    )


def _declares_other_storage(loaded: compose.Loaded) -> bool:
    """Return whether the files keep data outside the project's own plain volumes."""
    declared_volumes = loaded.model["volumes"].values()
    project_paths = [path for path in find_uses(loaded) if is_within(path, loaded.folder)]
    if any(volume.get("external") or volume.get("driver_opts") for volume in declared_volumes):
        return True
    return any(
        mount.get("type") == "bind"
        and not mount.get("read_only")
        and not (mount.get("is_relative") and mount.get("source") in project_paths)
        for service in loaded.model["services"].values()
        for mount in service.get("volumes", ())
    )


def remove_generated(
    client: Client, names: Sequence[str], messages: Messages, *, has_data: bool
) -> None:
    """Remove generated secrets after their volumes, unless something may still need them."""
    if has_data:
        reason = "data of the project may remain"
    elif retry(client.is_limited):
        reason = "only an administrator sees all data that may need it"
    elif retry(lambda: client.get("/swarm"))["Spec"].get("Labels", {}).get(BACKUP_TO):
        reason = "backups of the volumes may need it"
    else:
        reason = ""
    for name in names:
        if reason:
            messages.progress(f"Keeping generated secret {name}: {reason}")
        else:
            messages.progress(f"Removing secret {name}")
            client.delete(path("secrets", name), {"force": "1"})
