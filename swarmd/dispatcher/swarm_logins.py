"""Chooses the swarm's registry login for an image, and builds the header for the engine.

The swarm stores registry credentials (*logins*), each for a *scope*: a registry or a path in one.
A service may also have a login of its own.  A pull has only one X-Registry-Auth header, so the
service's login is put into an extra field of the swarm's login, which engines ignore.
"""

import base64
import re

import msgspec

from swarmd.errors import BadRequestError
from swarmd.lib.decoding import UNREADABLE
from swarmd.model.login import Login
from swarmd.model.names import familiar_image, is_image, registry_of
from swarmd.model.payload import NONCE
from swarmd.ports import Crypto
from swarmd.ports.registries import Account
from swarmd.store.view import View

_HUB = "docker.io"
_HUB_SERVER = "https://index.docker.io/v1/"
#: The prefix of the repositories of Docker's official images.
PUBLIC = f"{_HUB}/library/"
#: The field of the header in which the service's own login travels.
_FALLBACK = "swarmdfallback"


def repository_of(image: str) -> str:
    """Return the image with its registry, and without tag and digest: `docker.io/library/busybox`."""
    registry = registry_of(image)
    short = familiar_image(image)
    name = re.sub(r"(:[^/:@]*)?(@.*)?$", "", short, count=1)
    if registry != _HUB:
        return registry.lower() + name.removeprefix(registry)
    return f"{_HUB}/{name}" if "/" in name else PUBLIC + name


def parse_scope(text: str) -> str:
    """Return `REGISTRY[/PATH]` in its normal form.  Raises BadRequestError if it is invalid."""
    bare = re.sub("^https?://", "", text).rstrip("/")
    host, slash, path = re.sub("/v[12]$", "", bare).partition("/")
    host = host.lower()
    host = _HUB if host in ("index.docker.io", "registry-1.docker.io") else host
    scope = host + slash + path
    if not is_image(f"{scope}/x") or registry_of(f"{scope}/x") != host:
        raise BadRequestError(
            "name a registry such as docker.io or registry.example.com:5000, or a path in it such "
            "as ghcr.io/team"
        )
    return scope


def server_of(scope: str) -> str:
    """Return the registry, as engines and credential programs name it."""
    host = scope.partition("/")[0]
    return _HUB_SERVER if host == _HUB else host


def is_in_scope(image: str, scope: str) -> bool:
    """Return whether a login for `scope` is meant for the image."""
    return not image.startswith("sha256:") and f"{repository_of(image)}/".startswith(f"{scope}/")


def login_of(view: View, image: str) -> Login | None:
    """Return the login with the longest scope that covers the image."""
    matching = (login for login in view.logins().values() if is_in_scope(image, login.scope))
    return max(matching, key=lambda login: len(login.scope), default=None)


def sealed(crypto: Crypto, login: Login, account: Account) -> Login:
    """Return the login with this account encrypted in it.  Its `key` must be new."""
    data = crypto.seal(login.key, NONCE, msgspec.json.encode(account))
    return msgspec.structs.replace(login, username=account.username, sealed=data)


def account_of(crypto: Crypto, login: Login) -> Account | None:
    """Decrypt a login's account, or return None if its key was destroyed.

    A manager that replays its log can still hold such a record.
    """
    if not login.key:
        return None
    return msgspec.json.decode(crypto.unseal(login.key, NONCE, login.sealed), type=Account)


def header(crypto: Crypto, login: Login | None, own: str = "") -> str:
    """Build X-Registry-Auth from the swarm's login, with the service's `own` as a fallback."""
    account = account_of(crypto, login) if login else None
    if account is None:
        return own
    fields = msgspec.to_builtins(account)
    if own:
        fields[_FALLBACK] = own
    return base64.urlsafe_b64encode(msgspec.json.encode(fields)).decode()


def fallback_in(auth: str) -> str:
    """Return the service's own login from a value built by `header`, or "" if it has none."""
    try:
        fields = msgspec.json.decode(base64.urlsafe_b64decode(auth), type=dict[str, str])
    except (*UNREADABLE, ValueError):
        return ""  # a client's own header may be anything
    return fields.get(_FALLBACK, "")
