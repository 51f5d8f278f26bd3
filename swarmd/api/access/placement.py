"""Keeps the tasks of callers with limited rights off the managers, which hold the swarm's keys.

Unless the caller has the permission (grant) `managers`, its spec is stored with the additional
constraint `node.role!=manager`. Such a spec is called confined. This module does no I/O.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from swarmd.api.access.admission import Need
from swarmd.api.access.grants import MANAGERS
from swarmd.model.node import Role
from swarmd.model.scheduling.constraints import parse
from swarmd.model.spec import Placement, ServiceSpec
from swarmd.store.view import View

ON_WORKERS = "node.role!=manager"
_FIELD = "TaskTemplate.Placement.Constraints"


def is_confined(spec: ServiceSpec) -> bool:
    """Whether no task of the spec can run on a manager."""
    return bool(spec.constraints) and not _required_terms(spec).isdisjoint(
        {("node.role", "!=", "manager"), ("node.role", "==", "worker")}
    )


def confined(spec: ServiceSpec) -> ServiceSpec:
    """The spec with a constraint that excludes managers."""
    if is_confined(spec):
        return spec
    placement = spec.task_template.placement or Placement()
    placement = replace(placement, constraints=(*placement.constraints, ON_WORKERS))
    return replace(spec, task_template=replace(spec.task_template, placement=placement))


def placement_needs(view: View, spec: ServiceSpec) -> Iterator[Need]:
    """Yield a need for the grant `managers` if the spec allows managers, or only managers."""
    managers = [node for node in view.nodes().values() if node.spec.role is Role.MANAGER]
    manager_terms = {("node.role", "==", "manager"), ("node.role", "!=", "worker")}
    for node in managers:
        manager_terms |= {
            ("node.id", "==", node.id),
            ("node.hostname", "==", node.hostname.lower()),
        }
    if not is_confined(spec):
        yield Need(f"{_FIELD} (it lacks {ON_WORKERS})", MANAGERS)
    elif not manager_terms.isdisjoint(_required_terms(spec)):
        yield Need(_FIELD, MANAGERS)
    elif len(managers) == len(view.nodes()):
        yield Need(f"{_FIELD} (the swarm has no workers)", MANAGERS)


def _required_terms(spec: ServiceSpec) -> set[tuple[str, str, str]]:
    """Return the constraints' terms that must hold, which excludes the alternatives of `||`."""
    sole_terms = (
        terms[0] for constraint in spec.constraints if len(terms := parse(constraint).terms) == 1
    )
    return {(term.key.lower(), term.operator, term.value.lower()) for term in sole_terms}
