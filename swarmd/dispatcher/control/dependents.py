"""Finds the services that must be scheduled again when another service changes.

A service's placement depends on the services that it waits for, and on those that its NEAR or APART
constraints name.
"""

from collections.abc import Iterable

from swarmd.dispatcher.scheduler.readiness import list_watched_names
from swarmd.dispatcher.scheduler.topology import neighbour_names
from swarmd.model.ids import ServiceID
from swarmd.store.view import View


class Dependents:
    """One-shot subscriptions: a service subscribes again each time it is processed."""

    def __init__(self) -> None:
        self._by_name: dict[str, dict[ServiceID, None]] = {}
        #: the names of the watched services, which the view may no longer have after their removal
        self._names: dict[ServiceID, str] = {}

    def subscribe(self, view: View, service_id: ServiceID) -> None:
        """Subscribe to the services named in any of this service's specs.

        Old specs count too, because their tasks may still run.
        """
        for stored in view.specs_of(service_id).values():
            for name in (*list_watched_names(view, stored.spec), *neighbour_names(stored.spec)):
                self._by_name.setdefault(name, {})[service_id] = None
                if watched := view.service_named(name):
                    self._names[watched.id] = name

    def take(self, view: View, changed: Iterable[ServiceID]) -> dict[ServiceID, None]:
        """End the subscriptions to the changed services, and return the subscribers."""
        subscribers: dict[ServiceID, None] = {}
        if self._by_name:
            for service_id in changed:
                subscribers |= self._by_name.pop(self._take_name(view, service_id), {})
        return subscribers

    def _take_name(self, view: View, service_id: ServiceID) -> str:
        """Return a service's name.  A removed one keeps its specs for as long as it has tasks."""
        former_name = self._names.pop(service_id, "")
        stored = next(iter(view.specs_of(service_id).values()), None)
        return stored.spec.name.lower() if stored else former_name

    def take_all(self) -> dict[ServiceID, None]:
        """End all subscriptions, and return the subscribers."""
        by_name = self._by_name
        self._by_name = {}
        self._names = {}
        return {service_id: None for subscribers in by_name.values() for service_id in subscribers}
