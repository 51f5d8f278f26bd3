"""Handles the TLS certificates for the host names of HTTP routes.

`issue` makes one with the swarm's own CA.  `facts` reads one, also if it comes from a user or from
an ACME authority.
"""

import functools
import math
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

_MIN_RSA_BITS = 2048
_MAX_RSA_BITS = 8192
#: A chain with its key has about 6 KiB, and the largest key 6.3 KiB.
_MAX_KIB = 64
_MAX_KEY_KIB = 8
_UNSUPPORTED_KEY = f"use an ECDSA key, or an RSA key of {_MIN_RSA_BITS} to {_MAX_RSA_BITS} bits"
_BLOCK = re.compile(r"-----BEGIN ([A-Z ]{1,40})-----[^-]*-----END \1-----")


def issue(host: str, root: tuple[str, str], not_before: datetime, not_after: datetime) -> str:
    """Implement `Crypto.issue_site`."""
    issuer, signer = _load_root(root)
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
def _load_root(root: tuple[str, str]) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    root_certificate, root_key = root
    key = load_pem_private_key(root_key.encode(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    return x509.load_pem_x509_certificate(root_certificate.encode()), key


def facts(text: str) -> SiteFacts:
    """Implement `Crypto.site_facts`."""
    if len(text) > _MAX_KIB << 10:
        raise InvalidArgumentError(
            f"it has over {_MAX_KIB} KiB: keep only the certificate, its chain and its key"
        )
    result = _read_facts_or_error(text)
    if isinstance(result, str):
        raise InvalidArgumentError(result)
    return result


# Errors are cached too, because each change of a service asks for all certificates.
@functools.lru_cache(maxsize=2048)
def _read_facts_or_error(text: str) -> SiteFacts | str:
    try:
        return _read_facts(text)
    except InvalidArgumentError as error:
        return str(error)


def _read_facts(text: str) -> SiteFacts:
    # Each block is its kind, such as "CERTIFICATE", and its whole PEM text.
    blocks = [(match[1], match[0].encode()) for match in _BLOCK.finditer(text)]
    keys = [block for kind, block in blocks if kind.endswith("PRIVATE KEY")]
    if len(keys) != 1 or not any(kind == "CERTIFICATE" for kind, _ in blocks):
        raise InvalidArgumentError("put a certificate and one private key into the secret, as PEM")
    try:
        chain = [
            x509.load_pem_x509_certificate(block) for kind, block in blocks if kind == "CERTIFICATE"
        ]
        key = _load_key(chain[0], keys[0])
        names = extension(chain[0], x509.SubjectAlternativeName)
    except MALFORMED:
        raise InvalidArgumentError(
            "the certificate or its key is damaged, or the key has a password: replace them"
        ) from None
    host_names = names.get_values_for_type(x509.DNSName) if names else []
    return SiteFacts(
        pem=_bundle(chain, key),
        names=tuple(name.lower() for name in host_names),
        not_after=int(chain[0].not_valid_after_utc.timestamp()) * 10**9,
    )


def _load_key(
    certificate: x509.Certificate, pem: bytes
) -> ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey:
    if len(pem) > _MAX_KEY_KIB << 10:
        raise InvalidArgumentError(_UNSUPPORTED_KEY)
    key = load_pem_private_key(pem, None, unsafe_skip_rsa_key_validation=True)
    certified = certificate.public_key().public_bytes(
        Encoding.DER, PublicFormat.SubjectPublicKeyInfo
    )
    actual = key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    if certified != actual:
        raise InvalidArgumentError("the key is not that of the first certificate: replace it")
    if isinstance(key, ec.EllipticCurvePrivateKey):
        return key
    if not (isinstance(key, rsa.RSAPrivateKey) and _MIN_RSA_BITS <= key.key_size <= _MAX_RSA_BITS):
        raise InvalidArgumentError(_UNSUPPORTED_KEY)
    if not _is_consistent(key.private_numbers()):
        raise ValueError("the key's numbers do not belong together")
    return key


def _is_consistent(key: rsa.RSAPrivateNumbers) -> bool:
    """Validate a key as OpenSSL does, but without testing its primes, which takes up to seconds.

    A new leader reads all keys at once.  A key whose factor is not prime only makes its own host's
    handshakes fail.
    """
    p = key.p
    q = key.q
    d = key.d
    n = key.public_numbers.n
    e = key.public_numbers.e
    return (
        p * q == n
        and n % 2 == 1
        and min(p, q) > 1
        and max(d, e) < n
        and d * e % math.lcm(p - 1, q - 1) == 1
        and (key.dmp1, key.dmq1, key.iqmp) == (d % (p - 1), d % (q - 1), pow(q, -1, p))
    )


def _bundle(
    chain: list[x509.Certificate], key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
) -> str:
    """Return the chain and then the key as one PEM text."""
    blocks = [certificate.public_bytes(Encoding.PEM) for certificate in chain]
    blocks.append(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    return b"".join(blocks).decode()
