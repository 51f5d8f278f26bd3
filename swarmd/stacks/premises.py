"""Detects whether a stack has changed between the planning of a deployment and its commit.

`swarmd up` reads the stack's state, makes a plan, and may then build images for minutes.  The facts
that the plan relies on are its *premises*: what deploys the stack (files, a branch or an app), the
version of each service, and the nodes of each volume.  The client gets them with the state, and
sends them back with the commit.  The manager refuses the commit if they no longer hold.

Preparing a plan adds volumes, so a new volume does not count as a change.
"""

from collections.abc import Iterator, Mapping

from swarmd.model.settings import is_one_off
from swarmd.stacks.sources import find_source
from swarmd.store.view import View

_SOURCE = "source"
_SERVICE = "service "
_VOLUME = "volume "


def list_premises(view: View, stack: str) -> dict[str, str]:
    """Return the stack's source, the version of each service, and the nodes of each volume."""
    premises: dict[str, str] = {_SOURCE: find_source(view, stack)}
    for service in view.services_in(stack):
        if not is_one_off(view.spec(service).labels):
            premises[_SERVICE + service.name] = f"{service.id} {service.spec_version}"
    nodes: dict[str, list[str]] = {}
    for record in view.volumes().values():
        if record.stack == stack and record.node_id:
            nodes.setdefault(_VOLUME + record.name, []).append(record.node_id)
    return premises | {name: " ".join(sorted(node_ids)) for name, node_ids in nodes.items()}


def describe_changes(planned: Mapping[str, str], present: Mapping[str, str]) -> Iterator[str]:
    """Yield a clause for each premise that no longer holds."""
    for name in sorted({*planned, *present}):
        old = planned.get(name, "")
        new = present.get(name, "")
        if old == new:
            continue
        if name == _SOURCE:
            yield "its source has changed"
        elif name.startswith(_VOLUME):
            if not set(old.split()) <= set(new.split()):
                yield f"{name} has left its node"
        elif old and new:
            yield f"{name} was updated"
        else:
            yield f"{name} was {'created' if new else 'removed'}"
