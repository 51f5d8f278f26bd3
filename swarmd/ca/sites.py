"""Certificates for the hosts of routes: those of the swarm's own CA, and those that users bring."""

import functools
import re
from datetime import datetime

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from swarmd.ca.own_root import MALFORMED, extension
from swarmd.errors import InvalidArgumentError
from swarmd.ports.crypto import SiteFacts

_LEAST_RSA_BITS = 2048
_BLOCK = re.compile(r"-----BEGIN ([A-Z ]{1,40})-----[^-]*-----END \1-----")


def issue(host: str, root: tuple[str, str], not_before: datetime, not_after: datetime) -> str:
    """As `Crypto.issue_site`."""
    issuer, signer = _root(root)
    key = ec.generate_private_key(ec.SECP256R1())
    # A common name has at most 64 characters, and clients ignore it.
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, host[-64:])])
    identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(issuer.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before)
        .not_valid_after(not_after)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(host)]), critical=False)
        .add_extension(identifier, critical=False)
        .sign(signer, SHA256())
    )
    return _bundle([certificate], key)


@functools.lru_cache(maxsize=1)
def _root(root: tuple[str, str]) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    key = load_pem_private_key(root[1].encode(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    return x509.load_pem_x509_certificate(root[0].encode()), key


# Checking an RSA key takes 50 ms and more, and each change of a service asks for all of them.
@functools.lru_cache(maxsize=2048)
def facts(text: str) -> SiteFacts:
    """As `Crypto.site_facts`."""
    blocks = [(found[1], found[0].encode()) for found in _BLOCK.finditer(text)]
    keys = [block for kind, block in blocks if kind.endswith("PRIVATE KEY")]
    if len(keys) != 1 or not any(kind == "CERTIFICATE" for kind, _ in blocks):
        raise InvalidArgumentError("put a certificate and one private key into the secret, as PEM")
    try:
        chain = [x509.load_pem_x509_certificate(b) for kind, b in blocks if kind == "CERTIFICATE"]
        key = load_pem_private_key(keys[0], None)
        names = extension(chain[0], x509.SubjectAlternativeName)
        public = (Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        is_pair = chain[0].public_key().public_bytes(*public) == key.public_key().public_bytes(
            *public
        )
    except (*MALFORMED, TypeError):
        raise InvalidArgumentError(
            "the certificate or its key is damaged, or the key has a password: replace them"
        ) from None
    if not is_pair:
        raise InvalidArgumentError("the key is not that of the first certificate: replace it")
    if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) or (
        isinstance(key, rsa.RSAPrivateKey) and key.key_size < _LEAST_RSA_BITS
    ):
        raise InvalidArgumentError("use an ECDSA key, or an RSA key of 2048 bits or more")
    return SiteFacts(
        pem=_bundle(chain, key),
        names=tuple(map(str.lower, names.get_values_for_type(x509.DNSName) if names else ())),
        not_after=int(chain[0].not_valid_after_utc.timestamp()) * 10**9,
    )


def _bundle(
    chain: list[x509.Certificate], key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
) -> str:
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return b"".join([*(one.public_bytes(Encoding.PEM) for one in chain), private]).decode()
