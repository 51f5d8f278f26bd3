"""Generates the data of a secret for which a client gives a generator, such as `hex:64`.

The data is generated inside the write, which sees whether the secret exists already. A repeated or
concurrent request therefore never replaces a password.
"""

import codecs
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from swarmd.api.writes.swarm_secrets import is_named
from swarmd.errors import InvalidArgumentError, NotPermittedError
from swarmd.model.generators import JWT_PREFIX, JwtGenerator, parse_generator
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.payload import KEY_BYTES, Secret, seal, unseal
from swarmd.ports import Crypto
from swarmd.store.entry import Change, Kind, PutSecret
from swarmd.store.find import find_newest
from swarmd.store.view import View


def fill_secret(
    view: View, wanted: Secret, crypto: Crypto, random_bytes: Callable[[int], bytes]
) -> Secret:
    """Return `wanted` with generated data, or without any if the stored data must stay.

    Existing data always stays, except for a JWT that the swarm has generated.  Such a JWT is signed
    again, because its key or claims may have changed.
    """
    generator = parse_generator(wanted.spec.generator)
    stored = find_newest(view, Kind.SECRET, wanted.spec.name)
    if isinstance(stored, Secret):
        is_token = isinstance(generator, JwtGenerator)
        if stored.is_generated and is_token != stored.spec.generator.startswith(JWT_PREFIX):
            raise InvalidArgumentError(
                f"secret '{wanted.spec.name}' cannot change between a random value and a token: "
                "give the new one another name"
            )
        if not (is_token and stored.is_generated):
            return wanted
    if isinstance(generator, JwtGenerator):
        data = generator.sign(_read_signing_key(view, wanted, generator.key_name, crypto))
    else:
        data = generator.generate(random_bytes)
    key = random_bytes(KEY_BYTES)
    return replace(wanted, sealed=seal(crypto, key, data), key=key, is_generated=True)


def check_limited_replacement(view: View, changes: Sequence[Change]) -> None:
    """Raise NotPermittedError if a limited caller overwrites an unused generated secret.

    Data may depend on the value, and only the services that use the secret would show which grants
    that data needs.
    """
    for new in (change.record for change in changes if isinstance(change, PutSecret)):
        old = find_newest(view, Kind.SECRET, new.spec.name)
        if not (isinstance(old, Secret) and old.is_generated and old.spec.generator):
            continue
        if not (new.is_generated or view.users(old.id)):
            raise NotPermittedError(
                f"secret '{new.spec.name}' is generated, and data may depend on it: while no "
                "service uses it, ask an administrator to replace it"
            )


def _read_signing_key(view: View, token: Secret, name: str, crypto: Crypto) -> bytes:
    """Return the signing key as an environment variable would hold it.

    Raises InvalidArgumentError if the named secret may not sign this token.
    """
    secret = find_newest(view, Kind.SECRET, name)
    if (
        not isinstance(secret, Secret)
        or secret.spec.labels.get(NAMESPACE_LABEL) != token.spec.labels.get(NAMESPACE_LABEL)
        or secret.spec.templating
        or secret.spec.generator.startswith(JWT_PREFIX)
        or is_named(view, secret.spec.name)
    ):
        raise InvalidArgumentError(
            f"the key of token '{token.spec.name}' must be a secret of the same stack that is not "
            "a template, a token or part of the swarm's settings: name another one"
        )
    return unseal(crypto, secret).removeprefix(codecs.BOM_UTF8).rstrip(b"\r\n")
