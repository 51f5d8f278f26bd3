"""A Crypto port that imports `cryptography` only when it needs it."""

import logging
from collections.abc import Callable
from functools import partial
from typing import cast

from swarmd.daemon.deferred import load_manager_code
from swarmd.legacy.worker_crypto import certificates, cipher
from swarmd.legacy.worker_crypto.libcrypto import NeedsFallbackError
from swarmd.ports import Crypto

log = logging.getLogger(__name__)

_WORKER_OPERATIONS: dict[str, Callable[..., object]] = {
    "new_request": certificates.new_request,
    "facts": certificates.facts,
    "issuer": certificates.issuer,
    "seal": cipher.seal,
    "unseal": cipher.unseal,
}


class DeferredCrypto:
    """Stands in for `X509Crypto` until it meets something that it cannot do, or until `load`."""

    def __init__(self) -> None:
        self._loaded: Crypto | None = None

    def as_port(self) -> Crypto:
        """This object, for the type checker."""
        return cast("Crypto", self)

    def load(self) -> Crypto:
        """Leave all later calls to `X509Crypto`."""
        if self._loaded is None:
            from swarmd.ca.crypto import X509Crypto  # noqa: PLC0415 - the import that is deferred

            self._loaded = X509Crypto()
        return self._loaded

    def __getattr__(self, name: str) -> object:
        if name not in vars(Crypto):
            raise AttributeError(name)
        return partial(self._call, name)

    def _call(self, name: str, *arguments: object, **keywords: object) -> object:
        if self._loaded is None and name in _WORKER_OPERATIONS:
            try:
                return _WORKER_OPERATIONS[name](*arguments, **keywords)
            except NeedsFallbackError as error:
                log.info("loading the cryptography package", extra={"reason": str(error)})
        return getattr(self.load(), name)(*arguments, **keywords)


async def prepare_manager(crypto: DeferredCrypto) -> None:
    """Load the manager's code.  A manager checks others' certificates with `cryptography`."""
    await load_manager_code()
    crypto.load()
