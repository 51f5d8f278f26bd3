"""Implements the interface `Crypto`: ECDSA P-256 certificates and AES-256-GCM encryption.

Every certificate carries what Python's VERIFY_X509_STRICT asks for: critical basicConstraints
and keyUsage, subject and authority key identifiers.  The facts are written where Docker's nodes
have them: CN = node id, OU = role, O = cluster id (swarmkit ca/certificates.go).
"""

import functools
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.exceptions import InvalidSignature, InvalidTag
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID, ObjectIdentifier

from swarmd.ca import own_root, sites
from swarmd.ca.issue import BACK_DATE
from swarmd.ca.own_root import MALFORMED
from swarmd.errors import InvalidArgumentError, WireError
from swarmd.ports import SINCE, CertificateFacts, Timestamp
from swarmd.ports.crypto import DECRYPTION_FAILED, SiteFacts

ROOT_NAME = "swarm-ca"
MANAGER_UNIT = "swarm-manager"
#: 20 years, as swarmkit's roots.
ROOT_LIFE = timedelta(days=20 * 365)

_SECOND = 1_000_000_000


class X509Crypto:
    """The production implementation of `ports.Crypto`."""

    def new_root(self, cluster_id: str, now: Timestamp, title: str = ROOT_NAME) -> tuple[str, str]:
        """Return (certificate, key) in PEM of a self-signed root that is valid for 20 years."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = _name({NameOID.ORGANIZATION_NAME: cluster_id, NameOID.COMMON_NAME: title})
        identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        certificate = (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(_datetime(now - BACK_DATE))
            .not_valid_after(_datetime(now) + ROOT_LIFE)
            # Allow one level below the root, because a rotation cross-signs the next root as an
            # intermediate.
            .add_extension(x509.BasicConstraints(ca=True, path_length=1), critical=True)
            .add_extension(_key_usage(signs_certificates=True), critical=True)
            .add_extension(identifier, critical=False)
            .add_extension(_authority_identifier(identifier), critical=False)
            .sign(key, SHA256())
        )
        return _pem(certificate), _key_pem(key)

    def new_request(self) -> tuple[str, str]:
        """Return (request, key) in PEM.

        The request has no names, because the issuer decides them.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        request = (
            x509.CertificateSigningRequestBuilder().subject_name(_name({})).sign(key, SHA256())
        )
        return request.public_bytes(Encoding.PEM).decode(), _key_pem(key)

    def check_request(self, request: str) -> None:
        """Implement `Crypto.check_request`."""
        _requested_key(request)
        parsed = x509.load_pem_x509_csr(request.encode())
        try:
            has_more_than_key = len(parsed.subject) > 0 or len(parsed.attributes) > 0
        except MALFORMED:  # these are parsed only now
            has_more_than_key = True
        # If the text has several requests, another parser might read a different one.
        if has_more_than_key or parsed.public_bytes(Encoding.PEM).decode() != request:
            raise InvalidArgumentError("the certificate request holds more than a key")

    def issue(self, request: str, root: tuple[str, str], facts: CertificateFacts) -> str:
        """Sign a CSR with a fresh serial number, and return the PEM.  `root` is (certificate, key).

        Names, role and validity come from `facts`, whatever the request asks for.  Raises
        InvalidArgumentError if the CSR does not verify or has no P-256 key.
        """
        public_key = _requested_key(request)
        root_certificate, root_key = root
        issuer = x509.load_pem_x509_certificate(root_certificate.encode())
        issuer_key = _private_key(root_key)
        identifier = _key_identifier(issuer)
        certificate = (
            x509.CertificateBuilder()
            .subject_name(_subject(facts))
            .issuer_name(issuer.subject)
            .public_key(public_key)
            .serial_number(x509.random_serial_number())
            .not_valid_before(_datetime(facts.not_before))
            .not_valid_after(_datetime(facts.not_after))
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_key_usage(signs_certificates=False), critical=True)
            .add_extension(_server_and_client_usage(), critical=False)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
            .add_extension(_authority_identifier(identifier), critical=False)
            .add_extension(_alternative_names(facts), critical=False)
            .sign(issuer_key, SHA256())
        )
        return _pem(certificate)

    def facts(self, certificate: str) -> CertificateFacts:
        """Parse the first certificate of a PEM text, without verifying it.

        `issuer_public_key` is known for a self-signed certificate only, and empty otherwise.
        Raises InvalidArgumentError if the text is not a certificate.
        """
        try:
            return _read_facts(x509.load_pem_x509_certificate(certificate.encode()))
        except MALFORMED as error:
            raise InvalidArgumentError(f"not a certificate: {error}") from error

    def own_root(self, certificate: str, key: str, now: Timestamp) -> tuple[str, str]:
        """Implement `Crypto.own_root`."""
        return own_root.checked(certificate, key, _datetime(now))

    def issuer(self, certificate: str, trusted: str) -> CertificateFacts | None:
        """Implement `Crypto.issuer`."""
        return _find_issuer(certificate, trusted)

    def root_name(self, certificate: str) -> tuple[str, str]:
        """Implement `Crypto.root_name`."""
        subject = x509.load_pem_x509_certificate(certificate.encode()).subject
        return _field(subject, NameOID.COMMON_NAME), _field(subject, NameOID.ORGANIZATION_NAME)

    def root_request(self, root: tuple[str, str]) -> str:
        """Implement `Crypto.root_request`."""
        root_certificate, root_key = root
        subject = x509.load_pem_x509_certificate(root_certificate.encode()).subject
        builder = x509.CertificateSigningRequestBuilder().subject_name(subject)
        request = builder.sign(_private_key(root_key), SHA256())
        return request.public_bytes(Encoding.PEM).decode()

    def cross_sign(self, certificate: str, root: tuple[str, str], now: Timestamp) -> str:
        """Implement `Crypto.cross_sign` with an intermediate that expires with the root."""
        subject = x509.load_pem_x509_certificate(certificate.encode())
        root_certificate, root_key = root
        issuer = x509.load_pem_x509_certificate(root_certificate.encode())
        key = _private_key(root_key)
        return _pem(
            x509.CertificateBuilder()
            .subject_name(subject.subject)
            .issuer_name(issuer.subject)
            .public_key(subject.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(_datetime(now - BACK_DATE))
            .not_valid_after(issuer.not_valid_after_utc)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(_key_usage(signs_certificates=True), critical=True)
            .add_extension(_key_identifier(subject), critical=False)
            .add_extension(_authority_identifier(_key_identifier(issuer)), critical=False)
            .sign(key, SHA256())
        )

    def can_sign_as(self, certificate: str, root: str) -> bool:
        """Implement `Crypto.can_sign_as`."""
        candidate = x509.load_pem_x509_certificate(certificate.encode())
        parsed_root = x509.load_pem_x509_certificate(root.encode())
        # OpenSSL finds an issuer by its key identifier, if it has one.
        identifier = own_root.extension(candidate, x509.SubjectKeyIdentifier)
        if not _is_ca(candidate):
            return False
        name_and_key = (candidate.subject, _public_der(candidate))
        if name_and_key != (parsed_root.subject, _public_der(parsed_root)):
            return False
        return identifier in (None, _key_identifier(parsed_root))

    def profile_problem(self, certificate: str, *, is_ca: bool) -> str:
        """Implement `Crypto.profile_problem`."""
        parsed = x509.load_pem_x509_certificate(certificate.encode())
        try:
            if _is_ca(parsed) is not is_ca:
                return f"set ca_constraint.is_ca to {str(is_ca).lower()}"
            missing = " and ".join(f'"{name}"' for name in _missing_usages(parsed))
        except MALFORMED as error:
            return f"correct the extensions ({error})"
        return f"add the usages {missing}" if missing else ""

    def new_site_root(self, cluster_id: str, now: Timestamp) -> tuple[str, str]:
        """Implement `Crypto.new_site_root`."""
        return self.new_root(cluster_id, now, "swarmd routes")

    def issue_site(self, host: str, root: tuple[str, str], now: Timestamp, until: Timestamp) -> str:
        """Implement `Crypto.issue_site`."""
        return sites.issue(host, root, _datetime(now - BACK_DATE), _datetime(until))

    def site_facts(self, text: str) -> SiteFacts:
        """Implement `Crypto.site_facts`."""
        return sites.facts(text)

    def seal(self, key: bytes, nonce: bytes, data: bytes) -> bytes:
        """Encrypt with AES-256-GCM, which adds 16 bytes.  Use a nonce (12 bytes) once per key."""
        return _cipher(key).encrypt(nonce, data, None)

    def unseal(self, key: bytes, nonce: bytes, data: bytes) -> bytes:
        """Decrypt the output of `seal`.  Raises WireError if key, nonce or data is wrong."""
        try:
            return _cipher(key).decrypt(nonce, data, None)
        except (InvalidTag, ValueError) as error:
            raise WireError(DECRYPTION_FAILED) from error


# Setting up a key costs more than sealing a datagram.  The cache holds three gossip keys, a disk
# key and a few more.
@functools.lru_cache(maxsize=8)
def _cipher(key: bytes) -> AESGCM:
    assert len(key) == 32, "AES-256 has keys of 32 bytes"
    return AESGCM(key)


# This is cached, because the agent describes its node for each container that it creates.
@functools.lru_cache(maxsize=8)
def _find_issuer(certificate: str, trusted: str) -> CertificateFacts | None:
    try:
        signed = x509.load_pem_x509_certificate(certificate.encode())
    except MALFORMED:
        return None
    for root in x509.load_pem_x509_certificates(trusted.encode()):
        try:
            signed.verify_directly_issued_by(root)
        except (*MALFORMED, InvalidSignature):
            continue
        return X509Crypto().facts(_pem(root))
    return None


def _is_ca(certificate: x509.Certificate) -> bool:
    constraints = own_root.extension(certificate, x509.BasicConstraints)
    return constraints is not None and constraints.ca


def _missing_usages(certificate: x509.Certificate) -> Iterator[str]:
    """Yield the missing usages that TLS between nodes needs.  An absent extension allows all."""
    if usage := own_root.extension(certificate, x509.KeyUsage):
        if _is_ca(certificate) and not usage.key_cert_sign:
            yield "cert sign"
        elif not _is_ca(certificate) and not usage.digital_signature:
            yield "signing"
    if purposes := own_root.extension(certificate, x509.ExtendedKeyUsage):
        if ExtendedKeyUsageOID.SERVER_AUTH not in purposes:
            yield "server auth"
        if ExtendedKeyUsageOID.CLIENT_AUTH not in purposes:
            yield "client auth"


def _read_facts(parsed: x509.Certificate) -> CertificateFacts:
    """Read a certificate's facts.  Raises one of `MALFORMED`."""
    is_root = parsed.subject == parsed.issuer
    return CertificateFacts(
        node_id="" if is_root else _field(parsed.subject, NameOID.COMMON_NAME),
        organizational_unit=_field(parsed.subject, NameOID.ORGANIZATIONAL_UNIT_NAME),
        cluster_id=_field(parsed.subject, NameOID.ORGANIZATION_NAME),
        serial=format(parsed.serial_number, "x"),
        not_before=_read_start_time(parsed) or _timestamp(parsed.not_valid_before_utc),
        not_after=_timestamp(parsed.not_valid_after_utc),
        issuer_subject=parsed.issuer.public_bytes(),
        issuer_public_key=_public_der(parsed) if is_root else b"",
    )


def _requested_key(request: str) -> ec.EllipticCurvePublicKey:
    try:
        parsed = x509.load_pem_x509_csr(request.encode())
        public_key = parsed.public_key()
        is_signed = parsed.is_signature_valid
    except MALFORMED as error:
        raise InvalidArgumentError(f"not a certificate request: {error}") from error
    if not is_signed:
        raise InvalidArgumentError("the certificate request is not signed by its own key")
    if (
        not isinstance(public_key, ec.EllipticCurvePublicKey)
        or public_key.curve.name != "secp256r1"
    ):
        raise InvalidArgumentError("the certificate request's key is not ECDSA P-256")
    return public_key


def _private_key(pem: str) -> ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey:
    key = load_pem_private_key(pem.encode(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey)
    return key


def _key_identifier(certificate: x509.Certificate) -> x509.SubjectKeyIdentifier:
    """Return the certificate's key identifier, or derive one from its key if it has none."""
    try:
        return certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        return x509.SubjectKeyIdentifier.from_public_key(certificate.public_key())


def _subject(facts: CertificateFacts) -> x509.Name:
    return _name(
        {
            NameOID.ORGANIZATION_NAME: facts.cluster_id,
            NameOID.ORGANIZATIONAL_UNIT_NAME: facts.organizational_unit,
            NameOID.COMMON_NAME: facts.node_id,
        }
    )


def _name(fields: dict[ObjectIdentifier, str]) -> x509.Name:
    return x509.Name([x509.NameAttribute(oid, text) for oid, text in fields.items() if text])


def _field(name: x509.Name, oid: ObjectIdentifier) -> str:
    attributes = name.get_attributes_for_oid(oid)
    return str(attributes[0].value) if attributes else ""


def _alternative_names(facts: CertificateFacts) -> x509.SubjectAlternativeName:
    names = [facts.node_id, facts.organizational_unit]
    if facts.organizational_unit == MANAGER_UNIT:
        names.append(ROOT_NAME)
    return x509.SubjectAlternativeName([x509.DNSName(name) for name in names])


def _read_start_time(certificate: x509.Certificate) -> Timestamp:
    """Return the start time that an external CA was told to write among the names, or 0."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return 0
    for name in names.get_values_for_type(x509.DNSName):
        if name.startswith(SINCE) and (digits := name.removeprefix(SINCE)).isdecimal():
            return int(digits) * _SECOND
    return 0


def _server_and_client_usage() -> x509.ExtendedKeyUsage:
    return x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])


def _authority_identifier(identifier: x509.SubjectKeyIdentifier) -> x509.AuthorityKeyIdentifier:
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier)


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )


def _pem(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(Encoding.PEM).decode()


def _key_pem(key: ec.EllipticCurvePrivateKey) -> str:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def _public_der(certificate: x509.Certificate) -> bytes:
    return certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def _datetime(at: Timestamp) -> datetime:
    return datetime.fromtimestamp(at // _SECOND, UTC)


def _timestamp(at: datetime) -> Timestamp:
    return int(at.timestamp()) * _SECOND
