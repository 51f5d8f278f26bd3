"""The text of a token of the remote API: `SWMAPI-1-<root>-<secret>`.

`root` is the start of the SHA-256 of the swarm's root certificate.  With it a client recognises the
swarm before it sends the secret.  The swarm stores only the secret's SHA-256.
"""

import hashlib
import re

SECRET_BYTES = 32
#: The name by which a client asks for the certificate that the swarm's CA has signed.
SERVER_NAME = "swarm-api"
_FORM = re.compile(r"SWMAPI-1-([0-9a-f]{32})-([0-9a-f]{64})")


def fingerprint(root_certificate: str) -> str:
    """Return the part of a token that stands for a root certificate, which is given as PEM."""
    return hashlib.sha256("".join(root_certificate.split()).encode()).hexdigest()[:32]


def token_text(root_certificate: str, secret: bytes) -> str:
    """Return the token that a user gets."""
    return f"SWMAPI-1-{fingerprint(root_certificate)}-{secret.hex()}"


def root_of(text: str) -> str:
    """Return the fingerprint in a token, or "" if the text is not a token."""
    match = _FORM.fullmatch(text.strip())
    return match[1] if match else ""


def digest_of(text: str) -> str:
    """Return the hash that the swarm stores of a token, or "" if the text is not a token."""
    match = _FORM.fullmatch(text.strip())
    return hashlib.sha256(bytes.fromhex(match[2])).hexdigest() if match else ""
