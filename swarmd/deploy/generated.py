"""Keeps generated secrets and the data that depends on them together, in deployments and removals."""

import re
import shlex
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase

from swarmd import compose
from swarmd.client.http import Client, filters, path
from swarmd.client.payload_refs import named
from swarmd.client.polling import retry
from swarmd.compose import api
from swarmd.compose.project.data import Swarm
from swarmd.deploy.messages import Messages
from swarmd.deploy.remove import name_of
from swarmd.deploy.up import look_at
from swarmd.errors import PreconditionError
from swarmd.model.features import GENERATED_SECRETS_LEVEL
from swarmd.model.generators import JWT_PREFIX
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import BACKUP_TO
from swarmd.model.storage.operation import KEPT_SUFFIX
from swarmd.model.storage.volumes import volumes


def check_generated(
    client: Client,
    specs: compose.StackSpecs,
    warn: Callable[[str], None],
    *,
    is_take_over: bool = False,
    supplied: Container[str] = (),
) -> None:
    """Refuse to generate a password for data that was set up with another.  Raises SwarmError."""
    generators = specs.secrets.generators
    if not generators:
        return
    if (client.find("/swarmd/versions") or {}).get("FeatureLevel", 0) < GENERATED_SECRETS_LEVEL:
        raise PreconditionError("generated secrets need swarmd 0.4: upgrade all managers")
    wanted = {name: text for name, text in generators.items() if not text.startswith(JWT_PREFIX)}
    wanted = {name: text for name, text in wanted.items() if name not in supplied}
    existing = named(client, "secret", list(wanted))
    for name, secret in existing.items():
        if secret["Spec"].get("Generator") != wanted[name]:
            warn(f"Secret {name} keeps its value: {wanted[name]} applies only to a new secret")
    new = {name: text for name, text in wanted.items() if name not in existing}
    if new and is_take_over:
        raise _make_refusal(specs.stack, "the data of the Compose project", new)
    if new:
        _check_volumes(look_at(client, specs.stack), specs, new, warn)


def _check_volumes(
    swarm: Swarm, specs: compose.StackSpecs, new: Mapping[str, str], warn: Callable[[str], None]
) -> None:
    """A volume in use gets only a warning, since upgrades often add a secret to its service."""
    services = specs.services
    in_use = {volume.name for spec in swarm.services.values() for volume in volumes(spec)}
    lost: dict[str, str] = {}
    for spec in services.values():
        references = spec["TaskTemplate"]["ContainerSpec"].get("Secrets", ())
        for secret in sorted(new.keys() & {reference["SecretName"] for reference in references}):
            for source, volume in _find_existing_volumes(swarm, spec):
                if source in in_use:
                    warn(f"Secret {secret} is new: a password in volume {volume} does not change")
                else:
                    lost[secret] = f"volume {volume}"
    if lost:
        data = " and ".join(sorted(set(lost.values())))
        raise _make_refusal(specs.stack, data, {name: new[name] for name in lost})


def _find_existing_volumes(swarm: Swarm, spec: api.ServiceSpec) -> Iterator[tuple[str, str]]:
    """Yield each source of a service's data that a node has, and the name of one such volume."""
    for source in (volume.name for volume in volumes(spec) if volume.keeps_data):
        pattern = re.sub(r"\{\{.*?\}\}", "*", source.replace("{{.Service.Name}}", spec["Name"]))
        names = (copy["Name"] for copy in swarm.volumes()["Volumes"])
        if found := next((name for name in names if fnmatchcase(name, pattern)), ""):
            yield source, found


def _make_refusal(stack: str, data: str, generators: Mapping[str, str]) -> PreconditionError:
    create = f"  swarmd secret create -l {shlex.quote(f'{NAMESPACE_LABEL}={stack}')}"
    lines = [
        f"{data} may depend on secrets that the swarm lacks, so nothing was changed.",
        "Supply the former values:",
        *(f"{create} {name} FILE" for name in generators),
        "If the data does not depend on one, generate it:",
        *(f"{create} --generate {text} {name}" for name, text in generators.items()),
    ]
    return PreconditionError("\n".join(lines))


def list_generated(client: Client, stack: str, external: Container[tuple[str, str]]) -> list[str]:
    """Return the names of the stack's own generated secrets."""
    secrets = client.list("/secrets", filters({"label": [f"{NAMESPACE_LABEL}={stack}"]}))
    names = (name_of(secret) for secret in secrets if secret["Spec"].get("Generator"))
    return sorted(name for name in names if ("secret", name) not in external)


def may_leave_data(
    stack: str, swarm: Swarm, loaded: compose.Loaded | None, removed: Sequence[api.Volume]
) -> bool:
    """Whether data of the project may outlast the volumes that `down --volumes` removes."""
    own = {volume["Name"] for volume in removed}
    gone = {name for name in own if not KEPT_SUFFIX.search(name)}
    staying = {volume["Name"] for volume in retry(swarm.volumes)["Volumes"]} - gone
    if any(name.startswith(f"{stack}_") or name in own for name in staying):
        return True
    if swarm.services:
        return any(_stores_elsewhere(spec, staying) for spec in swarm.services.values())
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
    declared = loaded.model["volumes"].values()
    return any(volume.get("external") or volume.get("driver_opts") for volume in declared) or any(
        mount.get("type") == "bind" and not (mount.get("read_only") or mount.get("is_relative"))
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
