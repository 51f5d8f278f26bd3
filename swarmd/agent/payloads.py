"""Holds the registry credentials of a node's services, in memory only.

Managers send the credentials with the assignments.  The disk records only which services need some,
so that after a restart a task waits for a manager instead of pulling without them.
"""

from collections.abc import Iterable

from swarmd.model.assignment import Assignments
from swarmd.model.ids import ServiceID
from swarmd.model.names import registry_of


class RegistryCredentials:
    """The registry credentials that the managers sent.  They are never written to disk."""

    def __init__(self, with_credentials: Iterable[ServiceID] = ()) -> None:
        self._credentials: dict[ServiceID, str] = {}
        #: service → the registry that its credentials are for
        self._registries: dict[ServiceID, str] = {}
        #: services that need credentials, whether or not they are here
        self._with_credentials = dict.fromkeys(with_credentials)

    def take(self, message: Assignments) -> None:
        """Store the credentials in an assignment message.  A complete set replaces them all."""
        if message.is_complete:
            self._credentials = {}
            self._registries = {}
            self._with_credentials = {}
        self._credentials.update(message.registry_auth)
        self._registries.update(message.registries)
        self._with_credentials.update(dict.fromkeys(message.registry_auth))
        for service_id, auth in message.registry_auth.items():
            if not auth:  # the service no longer has credentials
                del self._with_credentials[service_id], self._credentials[service_id]
                self._registries.pop(service_id, None)

    def registry_auth(self, service_id: ServiceID, image: str) -> str | None:
        """Return the credentials for an image of a service.

        The result is "" if the service needs none, or they are for another registry.  It is None if
        they have not arrived yet.
        """
        if service_id not in self._with_credentials:
            return ""
        registry = self._registries.get(service_id)
        if registry and registry != registry_of(image):
            return ""
        return self._credentials.get(service_id)

    @property
    def with_credentials(self) -> tuple[ServiceID, ...]:
        """The services that need credentials.  Only this list is saved to disk."""
        return tuple(self._with_credentials)
