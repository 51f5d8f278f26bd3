"""The part of a project that `swarmd up SERVICE...` deploys."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import cast

from swarmd.compose.dialects.relations import awaited
from swarmd.compose.generated import get_key_name
from swarmd.compose.load import Loaded
from swarmd.compose.model import Model
from swarmd.compose.payloads import SECTIONS
from swarmd.errors import InvalidArgumentError


def chosen(loaded: Loaded, names: Sequence[str], *, with_dependencies: bool) -> frozenset[str]:
    """Return the named services and, if asked, their dependencies.  No names select all services.

    Raises InvalidArgumentError for an unknown name.
    """
    services = loaded.model["services"]
    for name in names:
        if name not in services:
            all_names = ", ".join(sorted([*services, *loaded.left_out]))
            raise InvalidArgumentError(f"no such service: {name}. The project has {all_names}")
    selected = set[str]()
    to_visit = list(names or services)
    while to_visit:
        name = to_visit.pop()
        if name in services and name not in selected:
            selected.add(name)
            # Tasks do not wait for a dependency that would close a cycle, but it is deployed.
            declared_dependencies = cast("Collection[str]", services[name].get("depends_on", ()))
            if with_dependencies:
                to_visit += [*awaited(services[name]), *declared_dependencies]
    return frozenset(selected)


def only(loaded: Loaded, names: Collection[str]) -> Loaded:
    """Return the project with these services, and with the secrets and configs that they use.

    The other services count as left out, so a deployment neither changes nor removes them.
    """
    others = [name for name in loaded.model["services"] if name not in names]
    if not others:
        return loaded
    services = {
        name: service for name, service in loaded.model["services"].items() if name in names
    }
    written = {name: loaded.written["services"][name] for name in services}
    model: Model = {**loaded.model, "services": services}
    for section in SECTIONS.values():
        used = {
            use.get("source") for service in services.values() for use in service.get(section, ())
        }
        # A generated token also needs the secret that signs it.
        used |= {
            get_key_name(entry) for name, entry in loaded.model[section].items() if name in used
        }
        model[section] = {
            name: entry for name, entry in loaded.model[section].items() if name in used
        }
    return replace(
        loaded,
        model=model,
        written={**loaded.written, "services": written},
        notes=tuple(note for note in loaded.notes if not note.service or note.service in names),
        left_out=(*loaded.left_out, *others),
    )
