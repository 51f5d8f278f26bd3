"""Password hashes: `scrypt$SALT$KEY`, in hexadecimal."""

import hashlib
import hmac
import unicodedata

SALT_BYTES = 16
MIN_LENGTH = 12
#: Matches no password.  Checked for unknown users, so that they take as long as known ones.
NO_HASH = f"scrypt${'00' * SALT_BYTES}$"


def hashed(password: str, salt: bytes) -> str:
    """Hash a password.  It takes 16 MiB and some tenths of a second."""
    data = unicodedata.normalize("NFKC", password).encode()
    key = hashlib.scrypt(data, salt=salt, n=2**14, r=8, p=5, dklen=32)
    return f"scrypt${salt.hex()}${key.hex()}"


def matches(password: str, stored: str) -> bool:
    """Whether `stored` is a hash of this password."""
    salt = bytes.fromhex(stored.split("$")[1])
    return hmac.compare_digest(hashed(password, salt), stored)
