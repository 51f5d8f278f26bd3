"""Join tokens: `SWMTKN-1-<root>-<secret>`.

`root` is the SHA-256 of the root certificate's PEM, in 50 digits of base 36.  With it, a node that
knows nothing else recognises the cluster that it was invited to, before it tells anybody the
secret.  `secret` has 128 bits, in 25 digits of base 36.  There is one for workers, and one for
managers.

Source: swarmkit ca/config.go (ParseJoinToken, GenerateJoinToken), which also has the error
messages.
"""

import hashlib
import re

import msgspec

from swarmd.errors import BadRequestError, ErrorCode
from swarmd.lib.redact import redacted
from swarmd.model.ids import base36

SECRET_BYTES = 16

_FORM = re.compile(r"SWMTKN-1-([0-9a-z]{50})-([0-9a-z]{25})")
_ROOT_DIGITS = 50
_SECRET_DIGITS = 25


class JoinToken(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed join token."""

    #: SHA-256 of the root certificate's PEM, 64 hex digits
    fingerprint: str
    secret: str

    def __repr__(self) -> str:
        return redacted(self, "secret")


def new_secret(token: bytes) -> str:
    """Encode SECRET_BYTES random bytes as the secret part of a join token."""
    assert len(token) == SECRET_BYTES
    return base36(int.from_bytes(token, "big"), _SECRET_DIGITS)


def join_token(root_certificate: str, secret: str) -> str:
    """Build a join token from the cluster's root certificate and a role's secret."""
    digest = hashlib.sha256(root_certificate.encode()).digest()
    return f"SWMTKN-1-{base36(int.from_bytes(digest, 'big'), _ROOT_DIGITS)}-{secret}"


def parse_token(text: str) -> JoinToken:
    """Parse a join token.  Raises BadRequestError."""
    match = _FORM.fullmatch(text.strip())
    if match is not None:
        root_digits, secret = match.groups()
        digest = int(root_digits, 36)
        # 50 digits of base 36 can hold more than the 256 bits of a SHA-256.
        if digest.bit_length() <= 256:
            return JoinToken(fingerprint=f"{digest:064x}", secret=secret)
    raise BadRequestError("invalid join token").with_code(ErrorCode.INVALID_JOIN_TOKEN)


def check_root(token: JoinToken, root_certificate: str) -> None:
    """Raise BadRequestError if this is not the root that the token was made for."""
    if hashlib.sha256(root_certificate.encode()).hexdigest() != token.fingerprint:
        raise BadRequestError(
            f"remote CA does not match fingerprint. Expected: {token.fingerprint}"
        ).with_code(ErrorCode.INVALID_JOIN_TOKEN)
