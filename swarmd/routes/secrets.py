"""Reads the secrets that routes name: a certificate with its key, and an htpasswd file.

No error quotes a secret's data.
"""

import re
from collections.abc import Iterator

from swarmd.errors import InvalidArgumentError, WireError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.payload import Secret, unseal
from swarmd.model.routing import routes
from swarmd.model.spec import ServiceSpec
from swarmd.ports import Crypto
from swarmd.store.view import View

#: The largest htpasswd file, enough for over 1,000 users.  The table of routes holds a copy for
#: each route.
_MAX_KIB = 128
_USER = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@+-]{0,127}")
#: Only cheap hashes are accepted, because a thread of the proxy serves nobody else while it
#: computes one.  The cost of SHA-2 grows tenfold with a long password, which any client can send.
_HASH = re.compile(
    r"\$2[aby]\$(0[4-9]|10)\$[./A-Za-z0-9]{53}"
    r"|\$[56]\$(rounds=[0-9]{4}\$)?[./A-Za-z0-9]{1,16}\$[./A-Za-z0-9]{43,86}"
)


def named_secrets(spec: ServiceSpec) -> Iterator[tuple[str, str]]:
    """Yield (label, name) for each secret that a spec's routes name, even in an invalid label."""
    for label in (routes.AUTH, routes.CERTIFICATE):
        yield from ((label, name) for name in spec.labels.get(label, "").replace(",", " ").split())


def find_secret(view: View, stack: str, name: str) -> Secret | None:
    """Return the secret that a service of `stack` means by `name`.

    The name in the stack's file is tried first, and then the full name.
    """
    in_stack = view.secret(view.id_by_name("secret", f"{stack}_{name}") or "") if stack else None
    if in_stack is not None and in_stack.spec.labels.get(NAMESPACE_LABEL) == stack:
        return in_stack
    return view.secret(view.id_by_name("secret", name) or "")


def secret_text(view: View, crypto: Crypto, stack: str, name: str) -> str:
    """Return the newest data of a secret as text.  Raises InvalidArgumentError."""
    secret = find_secret(view, stack, name)
    if secret is None:
        raise InvalidArgumentError(f"secret {name} does not exist: create it")
    try:
        return unseal(crypto, secret).decode(errors="replace").removeprefix("\ufeff")
    except WireError as error:
        raise InvalidArgumentError(f"{error}: create it again") from error


def users_in(text: str, source: str) -> tuple[tuple[str, str], ...]:
    """Return (user, hash) for each line of an htpasswd file.  Raises InvalidArgumentError."""
    if len(text) > _MAX_KIB << 10:
        raise InvalidArgumentError(f"{source} has over {_MAX_KIB} KiB: remove some users")
    hashes = {}
    for number, line in enumerate(map(str.strip, text.splitlines()), 1):
        if not line or line.startswith("#"):
            continue
        user, _, hashed = line.partition(":")
        if hashed.startswith(("$apr1$", "{SHA}")):
            raise InvalidArgumentError(
                f"line {number} of {source} has an MD5 or SHA-1 hash, which HAProxy cannot verify: "
                "make it again with `htpasswd -nB USER`"
            )
        if not (_USER.fullmatch(user) and _HASH.fullmatch(hashed)):
            raise InvalidArgumentError(
                f"line {number} of {source} is not USER:HASH with bcrypt (cost 10 at most) or "
                "SHA-2 (under 10,000 rounds): make it with `htpasswd -nB USER`"
            )
        hashes[user] = hashed
    if not hashes:
        raise InvalidArgumentError(f"{source} has no user: add one with `htpasswd -nB USER`")
    return tuple(hashes.items())
