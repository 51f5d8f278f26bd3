"""Validates a root certificate that a user supplies.

Where swarmkit has the same check, the message is swarmkit's (ca/certificates.go,
manager/controlapi/ca_rotation.go).
"""

from datetime import datetime, timedelta

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID

from swarmd.errors import InvalidArgumentError

#: What `cryptography` raises for malformed content.  It parses keys, names and extensions on access.
MALFORMED = (
    ValueError,
    TypeError,
    KeyError,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)
SHORTEST_LIFE = timedelta(days=365)
_CURVES = frozenset({"secp256r1", "secp384r1", "secp521r1"})
_NO_CERTIFICATE = 'invalid root certificates: {"code":1003,"message":"Failed to parse certificate"}'
_MIN_RSA_BITS = 2048
#: A node is both a TLS server and a TLS client.
_NODE_USAGES = (ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH)
#: OpenSSL refuses a chain in which any other extension is critical.
_MAY_BE_CRITICAL = (
    x509.BasicConstraints,
    x509.CertificatePolicies,
    x509.CRLDistributionPoints,
    x509.ExtendedKeyUsage,
    x509.InhibitAnyPolicy,
    x509.KeyUsage,
    x509.NameConstraints,
    x509.PolicyConstraints,
    x509.SubjectAlternativeName,
)
#: More extensions that may be critical, which `cryptography` does not parse: policyMappings and
#: nsCertType.
_MAY_BE_CRITICAL_OIDS = ("2.5.29.33", "2.16.840.1.113730.1.1")


def checked(certificate: str, key: str, now: datetime) -> tuple[str, str]:
    """Validate a root certificate and its key, and return both in their stored form.

    An empty key stays empty.  Raises InvalidArgumentError.
    """
    root = _parse_root(certificate)
    _check_key(root)
    _check_self_signed(root)
    if root.not_valid_after_utc < now + SHORTEST_LIFE:
        raise InvalidArgumentError("CA certificate expires too soon")
    if root.not_valid_before_utc > now:
        raise InvalidArgumentError("the CA certificate is not valid yet")
    _check_use(root)
    _check_limits(root)
    pem = root.public_bytes(Encoding.PEM).decode()
    key_pem = _normalize_key(root, key) if key else ""
    return pem, key_pem


def _parse_root(text: str) -> x509.Certificate:
    try:
        certificates = x509.load_pem_x509_certificates(text.encode())
        for certificate in certificates:
            # Reading these parses them, which raises if they are malformed.
            _ = certificate.public_key(), certificate.subject, certificate.extensions
    except MALFORMED as error:
        raise InvalidArgumentError(_NO_CERTIFICATE) from error
    if len(certificates) != 1:
        raise InvalidArgumentError(
            "the desired CA certificate cannot contain multiple certificates"
        )
    return certificates[0]


def _check_key(root: x509.Certificate) -> None:
    key = root.public_key()
    if isinstance(key, rsa.RSAPublicKey):
        if key.key_size < _MIN_RSA_BITS:
            raise InvalidArgumentError("unsupported RSA key parameters")
    elif isinstance(key, ec.EllipticCurvePublicKey):
        if key.curve.name not in _CURVES:
            raise InvalidArgumentError("unsupported ECDSA key parameters")
    else:
        raise InvalidArgumentError("unknown or unsupported certificate public key algorithm")


def _check_self_signed(root: x509.Certificate) -> None:
    try:
        root.verify_directly_issued_by(root)
    except (*MALFORMED, InvalidSignature) as error:
        raise InvalidArgumentError(
            "error while validating Root CA Certificate: it is not signed by itself"
        ) from error


def _check_use(root: x509.Certificate) -> None:
    """Refuse a root that cannot sign certificates, or cross-sign the next root in a rotation."""
    constraints = extension(root, x509.BasicConstraints)
    if constraints is None or not constraints.ca:
        raise InvalidArgumentError("certificate not a CA")
    if constraints.path_length == 0:
        raise InvalidArgumentError(
            "the CA certificate allows no intermediate CA (pathlen:0), so it could never be "
            "replaced: make one with pathlen:1, or without pathlen"
        )
    usage = extension(root, x509.KeyUsage)
    if usage is not None and not usage.key_cert_sign:
        raise InvalidArgumentError(
            "the CA certificate's key usage does not allow signing certificates"
        )


def _check_limits(root: x509.Certificate) -> None:
    """Refuse a root under which nodes would reject one another's certificates."""
    usages = extension(root, x509.ExtendedKeyUsage)
    if usages is not None and not all(usage in usages for usage in _NODE_USAGES):
        raise InvalidArgumentError(
            "the CA certificate's extended key usage lacks serverAuth or clientAuth, and nodes "
            "need both: make one with both, or without extendedKeyUsage"
        )
    names = extension(root, x509.NameConstraints)
    if names is not None and _forbids_nodes(names):
        raise InvalidArgumentError(
            "the CA certificate's name constraints forbid the names of nodes, which are ids "
            "without a domain: make one without nameConstraints"
        )
    for item in root.extensions:
        oid = item.oid.dotted_string
        is_known = isinstance(item.value, _MAY_BE_CRITICAL) or oid in _MAY_BE_CRITICAL_OIDS
        if item.critical and not is_known:
            raise InvalidArgumentError(
                f"the CA certificate has the critical extension {oid}, which nodes do not "
                "support: make one in which it is not critical"
            )


def _forbids_nodes(names: x509.NameConstraints) -> bool:
    """Whether the constraints forbid a node's certificate, with its subject and DNS names.

    An empty DNS name matches every name.
    """
    kinds = (x509.DNSName, x509.DirectoryName)
    permitted = [name for name in names.permitted_subtrees or () if isinstance(name, kinds)]
    everything = x509.DNSName("")
    excludes_everything = everything in (names.excluded_subtrees or ())
    permits_only_some = any(name != everything for name in permitted)
    return excludes_everything or permits_only_some


def extension[E: x509.ExtensionType](certificate: x509.Certificate, kind: type[E]) -> E | None:
    """Return a certificate's extension of this kind, or None."""
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None


def _normalize_key(root: x509.Certificate, text: str) -> str:
    try:
        key = load_pem_private_key(text.encode(), None)
    except TypeError as error:
        raise InvalidArgumentError(
            "malformed private key: it wants a passphrase; write it without one, with `openssl pkey -in "
            "KEY -out FILE`, and remove that file afterwards"
        ) from error
    except MALFORMED as error:
        raise InvalidArgumentError("malformed private key") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise InvalidArgumentError("certificate key mismatch")
    if _public_der(key.public_key()) != _public_der(root.public_key()):
        raise InvalidArgumentError("certificate key mismatch")
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def _public_der(key: object) -> bytes:
    assert isinstance(key, ec.EllipticCurvePublicKey | rsa.RSAPublicKey)
    return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
