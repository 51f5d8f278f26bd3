"""Finds a project's protection, and keeps it in a rollback.  Pure."""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from swarmd.model.settings import is_one_off
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.protection import Protection, add_protection, has_own_settings
from swarmd.model.storage.volumes import PROTECTED, SHARED_HOME
from swarmd.stacks.content import REMOVE, content_at, revisions
from swarmd.store.view import View


def find_protection(view: View, stack: str) -> Protection:
    """That of the stack's services, or else the one that they had before their removal."""
    specs = [
        spec for spec in map(view.spec, view.services_in(stack)) if not is_one_off(spec.labels)
    ]
    for revision in reversed(revisions(view, stack)):
        if specs:
            break
        if revision.action != REMOVE:
            content = content_at(view, stack, revision.number).values()
            specs = [member.service.spec for member in content if member.service]
    return {spec.name: spec.labels for spec in specs if spec.labels.get(PROTECTED)}


def protect_specs(
    specs: Mapping[str, ServiceSpec], protection: Protection
) -> dict[str, ServiceSpec]:
    """Return a stack's specs with this protection, and joined to its homes where they can be."""
    homes: dict[str, list[str]] = {}
    for name, spec in specs.items():
        if owner := spec.labels.get(SHARED_HOME):
            homes.setdefault(owner, []).append(name)
    plain = {name: msgspec.to_builtins(spec) for name, spec in specs.items()}
    for owner, members in homes.items():
        joined = protection.get(owner, {}).get(SHARED_HOME)
        if joined in homes and not has_own_settings(specs[owner].labels if owner in specs else {}):
            for name in members:
                plain[name]["Labels"][SHARED_HOME] = joined
    labels = add_protection(plain, protection)
    return {name: replace(spec, labels=labels[name]) for name, spec in specs.items()}
