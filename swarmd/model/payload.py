"""Secrets and configs, together called *payloads*: files that the cluster gives to its tasks.

The data of such an object never changes.  New data under a name makes a new *revision*, which is an
object with an id of its own.  The name refers to the newest revision.  A service's spec refers to a
revision by its id, so it says exactly which data its tasks get.  An older revision is kept as long
as a spec refers to it.
"""

import hmac
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import msgspec

from swarmd.errors import WireError
from swarmd.model.base import Labels, Record
from swarmd.model.ids import ConfigID, SecretID
from swarmd.model.meta import Meta
from swarmd.model.spec import ContainerSpec, Driver, FileTarget, ServiceSpec
from swarmd.ports import Crypto, Timestamp

#: The length of a secret's key.
KEY_BYTES = 32
#: Each key encrypts only one message, so a fixed nonce is safe.
NONCE = bytes(12)


class PayloadSpec(Record, frozen=True, kw_only=True):
    """The name and labels of a secret or config; `templating` names its template language."""

    name: str
    labels: Labels
    templating: Driver | None = None
    #: How the swarm generates the secret's value (`generators`), or "".  Every secret that has a
    #: generator is kept when its stack is removed.
    generator: str = ""


class Secret(Record, frozen=True, kw_only=True):
    """One revision of a secret.  Its data is encrypted (*sealed*) with this revision's own key."""

    id: SecretID
    meta: Meta = Meta()
    spec: PayloadSpec
    revision: int = 1
    sealed: bytes = b""
    key: bytes = b""
    #: Since when the secret has had newer data than any service uses.  A revision that replaces an
    #: unused one inherits this time.  0 stands for the time at which this revision was created.
    ahead_since: Timestamp = 0
    #: whether the swarm generated this data, instead of a client supplying it
    is_generated: bool = False

    def __repr__(self) -> str:
        return f"Secret({self.id}, {self.spec.name}, revision {self.revision})"


class Config(Record, frozen=True, kw_only=True):
    """One revision of a config."""

    id: ConfigID
    meta: Meta = Meta()
    spec: PayloadSpec
    revision: int = 1
    data: bytes = b""
    #: see `Secret.ahead_since`
    ahead_since: Timestamp = 0

    def __repr__(self) -> str:
        return f"Config({self.id}, {self.spec.name}, revision {self.revision})"


type Payload = Secret | Config


class PayloadReference(NamedTuple):
    """A secret or config as a service's spec names it."""

    #: secret | config
    kind: str
    id: str
    name: str
    file: FileTarget | None


def payload_references(container: ContainerSpec | None) -> Iterator[PayloadReference]:
    """Yield a container's secrets and then its configs, each in the order of the spec."""
    if container is None:
        return
    for secret in container.secrets:
        yield PayloadReference("secret", secret.secret_id, secret.secret_name, secret.file)
    for config in container.configs:
        yield PayloadReference("config", config.config_id, config.config_name, config.file)


def has_payloads(spec: ServiceSpec) -> bool:
    """Whether a service names any secret or config."""
    container = spec.task_template.container_spec
    return container is not None and bool(container.secrets or container.configs)


def payload_ids(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the ids of a service's secrets and configs, in the order of the spec."""
    container = spec.task_template.container_spec
    if container is None or not (container.secrets or container.configs):
        return ()
    return tuple(
        dict.fromkeys(reference.id for reference in payload_references(container) if reference.id)
    )


def with_ids(spec: ServiceSpec, ids: Mapping[str, str]) -> ServiceSpec:
    """Return the spec with its secret and config ids replaced according to `ids`."""
    container = spec.task_template.container_spec
    if container is None or not ids:
        return spec
    replace = msgspec.structs.replace
    secrets = tuple(
        replace(secret, secret_id=ids.get(secret.secret_id, secret.secret_id))
        for secret in container.secrets
    )
    configs = tuple(
        replace(config, config_id=ids.get(config.config_id, config.config_id))
        for config in container.configs
    )
    container = replace(container, secrets=secrets, configs=configs)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def seal(crypto: Crypto, key: bytes, data: bytes) -> bytes:
    """Encrypt a secret's data.  `key` must have KEY_BYTES, and be used for nothing else."""
    return crypto.seal(key, NONCE, data)


def unseal(crypto: Crypto, secret: Secret) -> bytes:
    """Decrypt a secret's data.  Raises WireError if its key was destroyed."""
    if not secret.key:
        raise WireError(f"the key of secret {secret.spec.name} was destroyed")
    return crypto.unseal(secret.key, NONCE, secret.sealed)


def has_data(payload: Payload) -> bool:
    """Whether the payload has data; a client omits it to keep the stored data."""
    return bool(payload.sealed if isinstance(payload, Secret) else payload.data)


def has_same_data(crypto: Crypto, one: Payload, other: Payload) -> bool:
    """Whether two secrets, or two configs, hold the same bytes.

    Secrets are compared in constant time.  A secret whose key was destroyed equals no other.
    """
    if isinstance(one, Secret) and isinstance(other, Secret):
        if not (one.key and other.key):
            return False
        return hmac.compare_digest(unseal(crypto, one), unseal(crypto, other))
    assert isinstance(one, Config)
    assert isinstance(other, Config)
    return one.data == other.data
