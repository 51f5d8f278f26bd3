"""Decides which certificates a TLS client accepts: those that the host's other programs accept.

By default Python verifies strictly, and so refuses a root that was made by a plain
`openssl req -x509`, which lacks the key usage extension.
"""

import functools
import ssl
from typing import Any


def relax(context: ssl.SSLContext) -> ssl.SSLContext:
    """Switch strict verification off, and return the context.  Chain, name and dates still count."""
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def make_context(root: str = "") -> ssl.SSLContext:
    """Return a context that trusts the root in PEM, or else the host's.  Blocks to read those."""
    return relax(ssl.create_default_context(cadata=root or None))


@functools.cache
def relax_libraries() -> None:
    """Do likewise for this process's blocking connections.

    Apprise, lexicon and the ACME client make contexts of their own, and take none from a caller.
    """
    wrap_socket = ssl.SSLContext.wrap_socket

    def relax_and_wrap(context: ssl.SSLContext, *args: Any, **options: Any) -> ssl.SSLSocket:
        return wrap_socket(relax(context), *args, **options)

    ssl.SSLContext.wrap_socket = relax_and_wrap  # type: ignore[assignment,method-assign]
