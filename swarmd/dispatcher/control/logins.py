"""Keeps a service's registry credentials: for each registry, the newest that a client sent.

A rollback may return to an image in another registry, so the service also keeps the credentials for
its last version that worked.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from swarmd.dispatcher.control.versions import last_good, previous
from swarmd.model.names import registry_of
from swarmd.model.service import Service
from swarmd.store.view import View


def registry_for(view: View, service: Service) -> str:
    """Return the host that may see `Service.registry_auth`."""
    return service.registry or registry_of(view.spec(service).image)


def login_for(view: View, service: Service, registry: str) -> str:
    """Return the service's newest credentials for a registry, or "" if it has none."""
    if service.registry_auth and registry_for(view, service) == registry:
        return service.registry_auth
    previous_version = previous(view, service)
    if previous_version:
        previous_registry = service.previous_registry or registry_of(previous_version.spec.image)
        if previous_registry == registry and service.previous_registry_auth:
            return service.previous_registry_auth
    return service.other_logins.get(registry, "")


def with_other_logins(view: View, changed: Service, registry: str) -> Service:
    """Return the changed service, with the credentials that a rollback needs for other registries."""
    service = view.services()[changed.id]
    logins = dict(_list_needed_logins(view, service))
    if changed.registry_auth:
        logins.pop(registry, None)
    return replace(changed, other_logins=logins)


def _list_needed_logins(view: View, service: Service) -> Iterable[tuple[str, str]]:
    """Yield (registry, credentials) for the current and the last good version."""
    if not (service.registry_auth or service.other_logins):
        return
    for stored in filter(None, (view.current(service), last_good(view, service))):
        registry = registry_of(stored.spec.image)
        if auth := login_for(view, service, registry):
            yield registry, auth
