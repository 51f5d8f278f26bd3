"""Refuses to generate a new password for existing data, which was set up with another one."""

import re
import shlex
from collections.abc import Callable, Container, Iterator, Mapping
from fnmatch import fnmatchcase

from swarmd import compose
from swarmd.compose import api
from swarmd.compose.project.data import Swarm
from swarmd.deploy.planner.facts import Facts
from swarmd.errors import PreconditionError
from swarmd.model.generators import JWT_PREFIX
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.volumes import volumes


def check_generated(
    facts: Facts,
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
    needed_generators = {
        name: generator
        for name, generator in generators.items()
        if not generator.startswith(JWT_PREFIX)
    }
    needed_generators = {
        name: generator for name, generator in needed_generators.items() if name not in supplied
    }
    existing = facts.find_secrets(list(needed_generators))
    for name, secret in existing.items():
        if secret["Spec"].get("Generator") != needed_generators[name]:
            warn(
                f"Secret {name} keeps its value: {needed_generators[name]} applies only to a new secret"
            )
    new_generators = {
        name: generator for name, generator in needed_generators.items() if name not in existing
    }
    if new_generators and is_take_over:
        raise _make_refusal(specs.stack, "the data of the Compose project", new_generators)
    if new_generators:
        _check_volumes(facts.look_at(specs.stack, ()), specs, new_generators, warn)


def _check_volumes(
    swarm: Swarm, specs: compose.StackSpecs, new: Mapping[str, str], warn: Callable[[str], None]
) -> None:
    """Refuse new secrets for services whose volumes exist already.

    A volume that is in use gets only a warning, since upgrades often add a secret to its service.
    """
    services = specs.services
    in_use = {volume.name for spec in swarm.services.values() for volume in volumes(spec)}
    data_by_secret: dict[str, str] = {}
    for spec in services.values():
        references = spec["TaskTemplate"]["ContainerSpec"].get("Secrets", ())
        for secret in sorted(new.keys() & {reference["SecretName"] for reference in references}):
            for source, volume in _find_existing_volumes(swarm, spec):
                if source in in_use:
                    warn(f"Secret {secret} is new: a password in volume {volume} does not change")
                else:
                    data_by_secret[secret] = f"volume {volume}"
    if data_by_secret:
        data = " and ".join(sorted(set(data_by_secret.values())))
        raise _make_refusal(specs.stack, data, {name: new[name] for name in data_by_secret})


def _find_existing_volumes(swarm: Swarm, spec: api.ServiceSpec) -> Iterator[tuple[str, str]]:
    """Yield each source of a service's data that a node has, and the name of one such volume."""
    for source in (volume.name for volume in volumes(spec) if volume.keeps_data):
        pattern = re.sub(r"\{\{.*?\}\}", "*", source.replace("{{.Service.Name}}", spec["Name"]))
        names = (copy["Name"] for copy in swarm.volumes()["Volumes"])
        if existing_name := next((name for name in names if fnmatchcase(name, pattern)), ""):
            yield source, existing_name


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
