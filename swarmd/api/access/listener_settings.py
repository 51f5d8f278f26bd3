"""Derives the remote API's address and certificate from the swarm's settings.  Pure."""

from typing import NamedTuple

from swarmd.errors import PreconditionError
from swarmd.model.cluster import Cluster
from swarmd.model.payload import Config, Secret, unseal
from swarmd.model.settings import API_CERTIFICATE, API_LISTEN, API_NAMES, value
from swarmd.ports import Crypto
from swarmd.store.entry import Kind
from swarmd.store.find import find_newest
from swarmd.store.view import View
lazy from swarmd.ca.api_certificates import own_certificate


class Wanted(NamedTuple):
    """The listener that the settings ask for."""

    #: The host and the port.  An empty host stands for all addresses.
    address: tuple[str, int]
    #: Further host names for the certificate that the manager signs itself.
    names: tuple[str, ...]
    #: The secret with a certificate and key that the operator has supplied, if any.
    secret: Secret | None


def wanted(view: View, cluster: Cluster) -> Wanted | None:
    """Return the listener that the settings ask for, or None if the remote API is off.

    Raises PreconditionError if the listener would have no certificate.
    """
    labels = cluster.spec.labels
    if not (address := value(labels, API_LISTEN)):
        return None
    name = labels.get(API_CERTIFICATE, "")
    secret = find_newest(view, Kind.SECRET, name) if name else None
    if name and secret is None:
        raise PreconditionError(f"there is no secret {name} with the API's certificate: create it")
    _, signing_key = cluster.signing_root
    if not (name or signing_key):
        raise PreconditionError(
            "the swarm's CA is external, so managers cannot sign a certificate for the API: name a "
            "secret that has one with --api-certificate"
        )
    assert not isinstance(secret, Config)
    return Wanted(address, value(labels, API_NAMES) or (), secret)


def operators_certificate(crypto: Crypto, secret: Secret) -> tuple[str, str]:
    """Return the certificate chain and the key in the operator's secret.  Raises SwarmError."""
    return own_certificate(unseal(crypto, secret), f"secret {secret.spec.name}")
