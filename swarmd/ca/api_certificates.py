"""The certificates of the remote API.  None of them can pass as a node's.

A server's certificate is signed by the swarm's root, but names no swarm and no role, and is valid
only for a server.  A client's certificate is signed by its own key, and a manager accepts it
because the records list it.
"""

import ipaddress
from collections.abc import Iterable
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID, ObjectIdentifier

from swarmd.ca.own_root import MALFORMED, extension
from swarmd.errors import BadRequestError, InvalidArgumentError
from swarmd.lib.api_tokens import SERVER_NAME

#: The lifetime of a server's certificate.  A manager makes a new one every day.
SERVER_LIFE = timedelta(days=30)
#: Certificates are dated back for clients whose clock is behind.
_BACK_DATE = timedelta(days=1)
_PEM = serialization.Encoding.PEM
_MAX_CLIENT_CHARS = 4096


def server_certificate(
    root: tuple[str, str], names: Iterable[str], now: datetime
) -> tuple[str, str]:
    """Return (certificate, key) for these names and addresses.  `root` is such a pair too."""
    key = ec.generate_private_key(ec.SECP256R1())
    root_certificate, root_key = root
    issuer = x509.load_pem_x509_certificate(root_certificate.encode())
    issuer_key = serialization.load_pem_private_key(root_key.encode(), None)
    assert isinstance(issuer_key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey)
    builder = _new_builder(SERVER_NAME, key, ExtendedKeyUsageOID.SERVER_AUTH, now, SERVER_LIFE)
    alternatives = [_alternative_name(name) for name in dict.fromkeys((SERVER_NAME, *names))]
    builder = builder.add_extension(x509.SubjectAlternativeName(alternatives), critical=False)
    if identifier := extension(issuer, x509.SubjectKeyIdentifier):
        authority = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier)
        builder = builder.add_extension(authority, critical=False)
    return _to_pem(builder.issuer_name(issuer.subject).sign(issuer_key, SHA256()), key)


def client_certificate(name: str, now: datetime, lifetime: timedelta) -> tuple[str, str]:
    """Return (certificate, key) for a new client.

    OpenSSL finds it by `name`, which must be unique.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    builder = _new_builder(name, key, ExtendedKeyUsageOID.CLIENT_AUTH, now, lifetime)
    return _to_pem(builder.issuer_name(_subject(name)).sign(key, SHA256()), key)


def client_digest(text: str) -> str:
    """Return the SHA-256 of a client's certificate.  Raises BadRequestError."""
    try:
        (certificate,) = x509.load_pem_x509_certificates(text.encode())
        is_only_a_certificate = certificate.public_bytes(_PEM).decode().split() == text.split()
    except MALFORMED:
        is_only_a_certificate = False
    if not is_only_a_certificate or len(text) > _MAX_CLIENT_CHARS:
        raise BadRequestError("Certificate must be one certificate as PEM, without its key")
    return certificate.fingerprint(SHA256()).hex()


def own_certificate(data: bytes, what: str) -> tuple[str, str]:
    """Return (chain, key) from an operator's file that has both.  Raises InvalidArgumentError."""
    try:
        chain = x509.load_pem_x509_certificates(data)
        key = serialization.load_pem_private_key(data, None)
        does_key_match = chain[0].public_key() == key.public_key()
    except (*MALFORMED, TypeError):
        does_key_match = False
    if not does_key_match:
        raise InvalidArgumentError(
            f"{what} must hold the server's certificate, then its chain and its unencrypted key, "
            "as PEM: cat fullchain.pem privkey.pem"
        )
    chain_pem = "".join(certificate.public_bytes(_PEM).decode() for certificate in chain)
    return chain_pem, _key_to_pem(key)


def _new_builder(
    name: str,
    key: ec.EllipticCurvePrivateKey,
    usage: ObjectIdentifier,
    now: datetime,
    lifetime: timedelta,
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(_subject(name))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _BACK_DATE)
        .not_valid_after(now + lifetime)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([usage]), critical=False)
    )


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _alternative_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def _to_pem(certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> tuple[str, str]:
    return certificate.public_bytes(_PEM).decode(), _key_to_pem(key)


def _key_to_pem(key: PrivateKeyTypes) -> str:
    form = serialization.PrivateFormat.PKCS8
    plain = serialization.NoEncryption()
    return key.private_bytes(_PEM, form, plain).decode()
