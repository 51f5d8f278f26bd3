"""Encrypts the address of a receiver, and hides the address in error messages.  Pure.

A *receiver* is a destination of notifications.  Its address is a URL, which may contain passwords
and tokens.  To *seal* the address is to encrypt it with the receiver's own key.
"""

import re
from urllib.parse import unquote

from msgspec.structs import replace

from swarmd.errors import UnavailableError
from swarmd.model.payload import NONCE
from swarmd.model.receiver import Receiver
from swarmd.ports import Crypto

#: Shorter parts of an address are not hidden, because they would match ordinary words and numbers.
_SECRET_CHARS = 4


def sealed(crypto: Crypto, receiver: Receiver, address: str) -> Receiver:
    """Return the receiver with this address sealed in it.  Its `key` must be new."""
    return replace(receiver, sealed=crypto.seal(receiver.key, NONCE, address.encode()))


def address_of(crypto: Crypto, receiver: Receiver) -> str:
    """Return the receiver's address.  Raises UnavailableError if its key was destroyed."""
    if not receiver.key:
        raise UnavailableError("its address is lost: add the receiver again")
    return crypto.unseal(receiver.key, NONCE, receiver.sealed).decode()


def without(address: str, text: str) -> str:
    """Return the text with all parts of the address hidden, except for the scheme.

    Even the host can be a token.
    """
    parts = re.split(r"[/:@?&=#,]", address.partition("://")[2] or address)
    spellings = {form for part in parts for form in (part, unquote(part))}
    for part in sorted(spellings, key=lambda form: (-len(form), form)):
        if len(part) >= _SECRET_CHARS:
            text = re.sub(re.escape(part), "…", text, flags=re.IGNORECASE)
    return text
