"""Generates the values of secrets, and parses the *generators* that describe these values.

A secret's spec stores its generator as text, such as `password:32`, `uuid`, or `jwt:KEY:CLAIMS`
with the claims in JSON.
"""

import base64
import hmac
import json
import re
import string
from collections.abc import Callable
from typing import NamedTuple

from swarmd.errors import InvalidArgumentError

RANDOM_PATTERN = r"(password|hex|base64)(:[0-9]{1,9})?|uuid"
JWT_PREFIX = "jwt:"
_DEFAULT_LENGTH = 32
_MAX_LENGTH = 1024
_MAX_JWT_CHARS = 4096
_ALPHABETS = {"password": string.digits + string.ascii_lowercase, "hex": "0123456789abcdef"}
#: Drawing this many more bytes than characters makes the bias of the characters unmeasurable.
_SPARE_BYTES = 16
_JWT_HEADER = b'{"alg":"HS256","typ":"JWT"}'


class RandomGenerator(NamedTuple):
    """A generator of random text."""

    kind: str
    #: the number of characters; for base64, the number of bytes before the encoding
    length: int

    def __str__(self) -> str:
        return self.kind if self.kind == "uuid" else f"{self.kind}:{self.length}"

    def generate(self, random_bytes: Callable[[int], bytes]) -> bytes:
        """Return a new value."""
        if self.kind == "base64":
            return base64.b64encode(random_bytes(self.length))
        if self.kind == "uuid":
            return _format_uuid4(random_bytes(16).hex()).encode()
        alphabet = _ALPHABETS[self.kind]
        characters = []
        number = int.from_bytes(random_bytes(self.length + _SPARE_BYTES))
        for _ in range(self.length):
            number, digit = divmod(number, len(alphabet))
            characters.append(alphabet[digit])
        return "".join(characters).encode()


class JwtGenerator(NamedTuple):
    """A generator of a JSON Web Token that is signed with another secret."""

    key_name: str
    #: canonical JSON
    claims: str

    def __str__(self) -> str:
        return f"{JWT_PREFIX}{self.key_name}:{self.claims}"

    def sign(self, key: bytes) -> bytes:
        """Return the token.  The same key and claims always give the same one."""
        message = _base64url(_JWT_HEADER) + b"." + _base64url(self.claims.encode())
        return message + b"." + _base64url(hmac.digest(key, message, "sha256"))


def parse_generator(text: str) -> RandomGenerator | JwtGenerator:
    """Parse a generator, whose `str` is then canonical.  Raises InvalidArgumentError."""
    if text.startswith(JWT_PREFIX):
        key_name, _, claims = text.removeprefix(JWT_PREFIX).partition(":")
        return JwtGenerator(key_name, _normalize_claims(claims))
    if not re.fullmatch(RANDOM_PATTERN, text):
        raise InvalidArgumentError(
            "unknown generator: write password, hex or base64, with an optional :LENGTH, or uuid"
        )
    kind, _, digits = text.partition(":")
    length = int(digits or _DEFAULT_LENGTH)
    if not 1 <= length <= _MAX_LENGTH:
        raise InvalidArgumentError(f"the generator {text} needs a length from 1 to {_MAX_LENGTH}")
    return RandomGenerator(kind, length)


def _normalize_claims(text: str) -> str:
    try:
        claims = json.loads(text) if len(text) <= _MAX_JWT_CHARS else None
        canonical = json.dumps(claims, sort_keys=True, separators=(",", ":"), allow_nan=False)
    except ValueError, RecursionError:
        canonical = ""
    if not canonical.startswith("{") or len(canonical) > _MAX_JWT_CHARS:
        raise InvalidArgumentError(
            f"the claims of a token must be a JSON object of at most {_MAX_JWT_CHARS} characters"
        )
    return canonical


def _format_uuid4(digits: str) -> str:
    """Format 32 random hex digits as a UUID, with the version (4) and variant of RFC 4122."""
    variant = "89ab"[int(digits[16], 16) % 4]
    return f"{digits[:8]}-{digits[8:12]}-4{digits[13:16]}-{variant}{digits[17:20]}-{digits[20:]}"


def _base64url(data: bytes) -> bytes:
    return base64.urlsafe_b64encode(data).rstrip(b"=")
