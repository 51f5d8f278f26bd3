"""Certificates, requests and keys: from nodes that join, from users, from an external CA."""

import base64
import warnings
from collections.abc import Callable
from functools import partial

from hypothesis import strategies as st

from swarmd.ca.crypto import X509Crypto
from swarmd.errors import InvalidArgumentError
from swarmd.ports import CertificateFacts
from tests.fuzz.damage import damaged
from tests.fuzz.decoder import Decoder

_CRYPTO = X509Crypto()
_ROOT = _CRYPTO.new_root("cluster", 0)
_REQUEST = _CRYPTO.new_request()[0]
_FACTS = CertificateFacts(
    node_id="n1",
    organizational_unit="swarm-worker",
    cluster_id="cluster",
    serial="",
    not_before=0,
    not_after=10**18,
)
_ISSUED = _CRYPTO.issue(_REQUEST, _ROOT, _FACTS)


def with_byte(pem: str, at: int, value: int) -> bytes:
    """The same PEM text around content in which one byte is another."""
    first, *lines, last = pem.splitlines()
    content = bytearray(base64.b64decode("".join(lines)))
    content[at % len(content)] = value
    return f"{first}\n{base64.encodebytes(content).decode()}{last}\n".encode()


def _pem(good: str) -> st.SearchStrategy[bytes]:
    """Damage to the text alone seldom gets past base64."""
    inside = st.builds(partial(with_byte, good), st.integers(0, 511), st.integers(0, 255))
    return inside | damaged([good.encode()])


def _read(reader: Callable[[str], object], data: bytes) -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # `cryptography` warns of a negative serial number
        reader(data.decode("latin-1"))


def _signed_by_root(text: str) -> None:
    """As `manager.signer` checks the answer of an external CA."""
    if _CRYPTO.issuer(text, _ROOT[0]) is not None:
        _CRYPTO.profile_problem(text, is_ca=False)
        _CRYPTO.facts(text)


_READERS = {
    "certificate": (_CRYPTO.facts, _ISSUED),
    "root certificate": (_CRYPTO.facts, _ROOT[0]),
    "certificate request": (lambda text: _CRYPTO.issue(text, _ROOT, _FACTS), _REQUEST),
    "request for an external CA": (_CRYPTO.check_request, _REQUEST),
    "external CA's certificate": (_signed_by_root, _ISSUED),
    "user's root certificate": (lambda text: _CRYPTO.own_root(text, _ROOT[1], 0), _ROOT[0]),
    "user's root key": (lambda text: _CRYPTO.own_root(_ROOT[0], text, 0), _ROOT[1]),
}

DECODERS = tuple(
    Decoder(
        name=name,
        read=partial(_read, read),
        inputs=_pem(good),
        raises=(InvalidArgumentError,),
    )
    for name, (read, good) in _READERS.items()
)
