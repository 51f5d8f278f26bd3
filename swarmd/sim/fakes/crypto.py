"""Simulated cryptography, in which certificates are plain text.

The simulated network checks what TLS would: that the certificate was issued by a trusted root, and
has not expired.
"""

from collections.abc import Callable

import msgspec

from swarmd.errors import InvalidArgumentError, WireError
from swarmd.ports import CertificateFacts, Timestamp
from swarmd.ports.crypto import SiteFacts


class _Certificate(msgspec.Struct, frozen=True):
    """A certificate, root or request."""

    facts: CertificateFacts
    issuer: str
    number: str


class SimCrypto:
    """The Crypto port of one process."""

    def __init__(self, token: Callable[[int], bytes]) -> None:
        self._token = token

    def new_root(self, cluster_id: str, now: Timestamp) -> tuple[str, str]:
        """As `Crypto.new_root`."""
        number = self._token(8).hex()
        facts = CertificateFacts(
            node_id="",
            organizational_unit="",
            cluster_id=cluster_id,
            serial=number,
            not_before=now,
            not_after=now + 20 * 365 * 86_400 * 10**9,
            issuer_public_key=number.encode(),
        )
        return _write(_Certificate(facts, number, number)), f"key of {number}"

    def new_request(self) -> tuple[str, str]:
        """As `Crypto.new_request`."""
        number = self._token(8).hex()
        return f"request {number}", f"key of {number}"

    def check_request(self, request: str) -> None:
        """As `Crypto.check_request`."""
        if not request.startswith("request "):
            raise InvalidArgumentError("not a certificate request")

    def issue(self, request: str, root: tuple[str, str], facts: CertificateFacts) -> str:
        """As `Crypto.issue`."""
        self.check_request(request)
        number = request.removeprefix("request ")
        facts = msgspec.structs.replace(facts, serial=self._token(8).hex())
        return _write(_Certificate(facts, read(root[0]).number, number))

    def facts(self, certificate: str) -> CertificateFacts:
        """As `Crypto.facts`."""
        return read(certificate).facts

    def own_root(self, certificate: str, key: str, now: Timestamp) -> tuple[str, str]:
        """As `Crypto.own_root`."""
        del now
        read(certificate)
        return certificate, key

    def issuer(self, certificate: str, trusted: str) -> CertificateFacts | None:
        """As `Crypto.issuer`."""
        issuer = read(certificate).issuer
        roots = [read(line) for line in trusted.splitlines() if line]
        return next((root.facts for root in roots if root.number == issuer), None)

    def root_name(self, certificate: str) -> tuple[str, str]:
        """As `Crypto.root_name`."""
        return read(certificate).number, ""

    def root_request(self, root: tuple[str, str]) -> str:
        """As `Crypto.root_request`."""
        return f"request {read(root[0]).number}"

    def cross_sign(self, certificate: str, root: tuple[str, str], now: Timestamp) -> str:
        """As `Crypto.cross_sign`."""
        paper = read(certificate)
        facts = msgspec.structs.replace(paper.facts, not_before=now)
        return _write(_Certificate(facts, read(root[0]).number, paper.number))

    def can_sign_as(self, certificate: str, root: str) -> bool:
        """As `Crypto.can_sign_as`."""
        return read(certificate).number == read(root).number

    def profile_problem(self, certificate: str, *, is_ca: bool) -> str:
        """As `Crypto.profile_problem`; simulated certificates have no usages."""
        del certificate, is_ca
        return ""

    def new_site_root(self, cluster_id: str, now: Timestamp) -> tuple[str, str]:
        """As `Crypto.new_site_root`."""
        return self.new_root(cluster_id, now)

    def issue_site(self, host: str, root: tuple[str, str], now: Timestamp, until: Timestamp) -> str:
        """As `Crypto.issue_site`."""
        del now
        return f"site {host} {until} {read(root[0]).number}"

    def site_facts(self, text: str) -> SiteFacts:
        """As `Crypto.site_facts`, for what `issue_site` writes."""
        match text.split():
            case ["site", host, until, _, *_]:
                return SiteFacts(pem=text, names=(host,), not_after=int(until))
            case _:
                raise InvalidArgumentError("not a certificate")

    def seal(self, key: bytes, nonce: bytes, data: bytes) -> bytes:
        """As `Crypto.seal`: 16 bytes longer, and opened only with the same key and nonce."""
        return data + _make_tag(key, nonce)

    def unseal(self, key: bytes, nonce: bytes, data: bytes) -> bytes:
        """As `Crypto.unseal`."""
        if len(data) < 16 or data[-16:] != _make_tag(key, nonce):
            raise WireError("sealed with another key")
        return data[:-16]


def _make_tag(key: bytes, nonce: bytes) -> bytes:
    return (key[:8] + nonce[-8:]).ljust(16, b"\0")


def _write(paper: _Certificate) -> str:
    return msgspec.json.encode(paper).decode() + "\n"


def read(certificate: str) -> _Certificate:
    """Parse the first certificate of a chain.  Raises InvalidArgumentError if it is invalid."""
    try:
        return msgspec.json.decode(certificate.partition("\n")[0], type=_Certificate)
    except msgspec.DecodeError as error:
        raise InvalidArgumentError(f"not a certificate: {error}") from error


def is_trusted(certificate: str, trusted: str) -> bool:
    """Whether a trusted root issued the certificate.  Its validity period is checked elsewhere."""
    paper, *chain = [read(line) for line in certificate.splitlines() if line]
    roots = {read(line).number for line in trusted.splitlines() if line}
    roots |= {link.number for link in chain if link.issuer in roots}
    return paper.issuer in roots
