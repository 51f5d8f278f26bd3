"""Decides which settings that were made by hand survive a deployment.

A deployment does not remove such a setting if its files have never had it. This rule covers the
copies of a service's data, some options of routes, and the following of a tag. `Service.file_settings`
records which of these settings the deployed files have had.  Only swarmd's clients report that.
"""

from collections.abc import Mapping

from swarmd.model import settings
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.service import Service
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.protection import strip_protection
from swarmd.stacks.content import changed_in, revisions
from swarmd.store.view import View


def list_covered(labels: Mapping[str, str]) -> set[str]:
    """Return those of the labels that this rule covers."""
    return {label for label in labels if label.startswith(settings.OPERATOR_SETTINGS)}


def find_deployed_spec(view: View, spec: ServiceSpec) -> ServiceSpec | None:
    """Return the service's spec as a deployment last wrote it, or None if the history lacks it."""
    for revision in reversed(revisions(view, spec.labels.get(NAMESPACE_LABEL, ""))):
        if (revision.deployment or revision.files) and "rollback" not in revision.action:
            for version in changed_in(view, revision):
                if version.service and version.name == spec.name:
                    return version.service.spec
    return None


def _list_file_settings(view: View, service: Service) -> set[str]:
    if service.file_settings is not None:
        return set(service.file_settings)
    deployed = find_deployed_spec(view, view.spec(service))
    return list_covered(deployed.labels) if deployed else set()


def list_manual_settings(view: View, service: Service) -> list[str]:
    """Return the service's labels that a deployment keeps."""
    labels = list_covered(strip_protection(view.spec(service).labels))
    if not labels:
        return []
    return sorted(labels - _list_file_settings(view, service))


def track_file_settings(
    view: View, service: Service, new: ServiceSpec, file_labels: Mapping[str, str] | None
) -> tuple[str, ...] | None:
    """Return `Service.file_settings` after an update. `file_labels` is None if no file was used."""
    if file_labels is not None:
        return tuple(sorted(_list_file_settings(view, service) | list_covered(file_labels)))
    if not service.file_settings:
        return service.file_settings
    added = new.labels.keys() - view.spec(service).labels.keys()
    return tuple(label for label in service.file_settings if label not in added)
