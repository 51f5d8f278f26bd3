"""Tells from a service's spec whether its release may migrate a database in another service."""

import re

from swarmd.model.deployment.project import short_name
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.scheduling.dependencies import Condition, dependencies
from swarmd.model.service import Service, StoredSpec
from swarmd.model.spec import ContainerSpec, ServiceSpec
from swarmd.model.storage.databases import find_database_volumes
from swarmd.model.storage.migration import is_same_image
from swarmd.store.view import View


def find_named_database(view: View, spec: ServiceSpec) -> str:
    """Return a known database of the service's stack that the spec names, or "".

    A spec names another service as a dependency, or as a word in an environment variable's value.
    """
    stack = spec.labels.get(NAMESPACE_LABEL)
    if not stack:
        return ""
    mentioned_names = set(dependencies(spec))
    for variable in (spec.task_template.container_spec or ContainerSpec()).env:
        _, _, value = variable.partition("=")
        mentioned_names.update(re.findall(r"[\w.-]+", value))
    for other in map(view.bound_spec, view.services_in(stack)):
        is_named = other.name != spec.name and mentioned_names & {other.name, short_name(other)}
        if is_named and find_database_volumes(other):
            return other.name
    return ""


def list_waiters(view: View, job: Service) -> list[ServiceSpec]:
    """Return the specs in the job's stack that wait for its completion."""
    specs = map(view.spec, view.services_in(view.spec(job).labels.get(NAMESPACE_LABEL, "")))
    return [spec for spec in specs if dependencies(spec).get(job.name) is Condition.COMPLETED]


def awaits_later_job(view: View, spec: ServiceSpec, former: StoredSpec) -> bool:
    """Return whether a job that the spec awaits has completed with a new image since `former` ran."""
    conditions = dependencies(spec)
    names = (name for name in conditions if conditions[name] is Condition.COMPLETED)
    for job in filter(None, map(view.service_named, names)):
        current = view.current(job)
        is_new = any(
            not is_same_image(stored, current) for stored in view.specs_of(job.id).values()
        )
        if is_new and (current.proven_at or 0) > (former.proven_at or 0):
            return True
    return False
