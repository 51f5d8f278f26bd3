"""The helpers of `test_roots` that other tests use too."""

from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from swarmd.linux.clock import SystemClock

NOW = SystemClock().wall()
Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey
Root = tuple[str, str]
CA = x509.BasicConstraints(ca=True, path_length=None)


def own(
    key: Key | None = None,
    *,
    signer: Key | None = None,
    days: int = 3650,
    extensions: tuple[x509.ExtensionType, ...] = (CA,),
) -> Root:
    """As `openssl req -x509` makes one: without a key usage."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Acme")])
    now = datetime.fromtimestamp(NOW // 10**9, UTC)
    built = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
    for extension in extensions:
        built = built.add_extension(extension, critical=True)
    signing = signer or key
    algorithm = None if isinstance(signing, ed25519.Ed25519PrivateKey) else SHA256()
    pem = built.sign(signing, algorithm).public_bytes(Encoding.PEM).decode()
    form = PrivateFormat.PKCS8 if algorithm is None else PrivateFormat.TraditionalOpenSSL
    return pem, key.private_bytes(Encoding.PEM, form, NoEncryption()).decode()
