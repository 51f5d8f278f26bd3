"""One root follows another, by the eyes of OpenSSL; and roots that users bring."""

import ssl

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from swarmd.ca.crypto import X509Crypto
from swarmd.ca.rotate import needs_renewal
from swarmd.errors import InvalidArgumentError
from swarmd.net.contexts import client_context, server_context
from swarmd.ports import CertificateFacts, Credentials
from tests.unit.ca.helpers.roots import CA, NOW, Key, Root, own

CRYPTO = X509Crypto()
DAY = 86_400 * 10**9


def certificate_of(root: Root, chain: str = "") -> Credentials:
    """What a manager shows."""
    facts = CertificateFacts(
        node_id="node1",
        organizational_unit="swarm-manager",
        cluster_id="cluster",
        serial="",
        not_before=NOW - DAY,
        not_after=NOW + DAY,
    )
    request, key = CRYPTO.new_request()
    return Credentials(certificate=CRYPTO.issue(request, root, facts) + chain, key=key)


def believe(client: Credentials, server: Credentials) -> bool:
    """Whether both ends take one another for nodes of their swarm."""
    to_client = ssl.MemoryBIO()
    to_server = ssl.MemoryBIO()
    near = client_context(client).wrap_bio(to_client, to_server)
    far = server_context(server).wrap_bio(to_server, to_client, server_side=True)
    try:
        for _ in range(3):
            for side in (near, far):
                try:
                    side.do_handshake()
                except ssl.SSLWantReadError:
                    continue
    except ssl.SSLError:
        return False
    return bool(near.getpeercert()) and bool(far.getpeercert())


def test_during_a_rotation_old_and_new_certificates_are_believed_by_all_and_then_the_new_alone() -> (
    None
):
    old = CRYPTO.new_root("cluster", NOW)
    new = CRYPTO.new_root("cluster", NOW)
    cross_signed = CRYPTO.cross_sign(new[0], old, NOW)
    of_old = certificate_of(old)
    of_new = certificate_of(new, cross_signed)

    def trusting(shown: Credentials, trusted: str) -> Credentials:
        return msgspec.structs.replace(shown, trusted=trusted)

    both = new[0] + old[0]
    lagging = trusting(of_old, old[0])
    told = trusting(of_old, both)
    renewed = trusting(of_new, both)
    for one in (lagging, told, renewed):
        for other in (lagging, told, renewed):
            assert believe(one, other)
    done = trusting(of_new, new[0])
    assert believe(done, done)
    assert believe(done, renewed)
    assert not believe(done, told)
    assert not believe(told, done)


def test_a_node_sees_by_its_certificate_that_another_root_signs_now() -> None:
    old, new, next_one = (CRYPTO.new_root("cluster", NOW) for _ in range(3))
    of_old = certificate_of(old).certificate
    of_new = certificate_of(new, CRYPTO.cross_sign(new[0], old, NOW)).certificate
    assert not needs_renewal(of_old, old[0], CRYPTO)
    assert needs_renewal(of_old, new[0] + old[0], CRYPTO)
    assert not needs_renewal(of_new, new[0] + old[0], CRYPTO)
    assert not needs_renewal(of_new, new[0], CRYPTO)
    assert needs_renewal(of_new, next_one[0] + old[0], CRYPTO)


@pytest.mark.slow
@pytest.mark.parametrize(
    "key",
    [ec.generate_private_key(ec.SECP384R1()), rsa.generate_private_key(65537, 2048), None],
    ids=["p384", "rsa", "p256"],
)
def test_a_root_of_the_users_own_signs_nodes_and_follows_and_is_followed(key: Key | None) -> None:
    old = CRYPTO.new_root("cluster", NOW)
    brought = own(key)
    root = CRYPTO.own_root("\n" + brought[0] + "\n", brought[1], NOW)
    assert root[0] == brought[0]
    for first, second in ((old, root), (root, old)):
        cross_signed = CRYPTO.cross_sign(second[0], first, NOW)
        renewed = certificate_of(second, cross_signed)
        lagging = certificate_of(first)
        for trusted in (first[0], second[0] + first[0]):
            ends = [
                Credentials(certificate=one.certificate, key=one.key, trusted=trusted)
                for one in (renewed, lagging)
            ]
            assert believe(*ends)
            assert believe(*reversed(ends))


def _other_key() -> str:
    return own()[1]


_LOCKED_KEY = (
    ec.generate_private_key(ec.SECP256R1())
    .private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"hush"))
    .decode()
)


@pytest.mark.parametrize(
    ("root", "refusal"),
    [
        (("", "x"), "invalid root certificates"),
        (own(days=300), "CA certificate expires too soon"),
        ((own()[0] + own()[0], ""), "cannot contain multiple certificates"),
        ((own()[0], _other_key()), "certificate key mismatch"),
        ((own()[0], "x"), "malformed private key"),
        ((own()[0], _LOCKED_KEY), "it wants a passphrase"),
        (own(extensions=()), "certificate not a CA"),
        (own(extensions=(x509.BasicConstraints(ca=True, path_length=0),)), "pathlen:0"),
        (own(rsa.generate_private_key(65537, 1024)), "unsupported RSA key parameters"),
        (own(ed25519.Ed25519PrivateKey.generate()), "public key algorithm"),
        (own(signer=ec.generate_private_key(ec.SECP256R1())), "not signed by itself"),
    ],
    ids=range(11),
)
def test_a_root_that_nodes_could_not_live_with_is_refused(root: Root, refusal: str) -> None:
    with pytest.raises(InvalidArgumentError, match=refusal):
        CRYPTO.own_root(*root, NOW)


_SERVER = ExtendedKeyUsageOID.SERVER_AUTH
_CLIENT = ExtendedKeyUsageOID.CLIENT_AUTH
_DOMAIN = x509.DNSName(".acme.example")
_COMPANY = x509.DirectoryName(x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, "Acme")]))


@pytest.mark.parametrize(
    ("extension", "refusal"),
    [
        (x509.ExtendedKeyUsage([_SERVER]), "lacks serverAuth or clientAuth"),
        (x509.ExtendedKeyUsage([_CLIENT]), "lacks serverAuth or clientAuth"),
        (x509.ExtendedKeyUsage([ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE]), "lacks serverAuth"),
        (x509.ExtendedKeyUsage([_SERVER, _CLIENT]), ""),
        (x509.NameConstraints([_DOMAIN], None), "name constraints"),
        (x509.NameConstraints([_COMPANY], None), "name constraints"),
        (x509.NameConstraints(None, [x509.DNSName("")]), "name constraints"),
        (x509.NameConstraints(None, [_DOMAIN]), ""),
        (x509.NameConstraints([x509.RFC822Name("acme.example")], None), ""),
        (x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3"), b"\x05\0"), "extension 1.2.3"),
        (x509.InhibitAnyPolicy(0), ""),
        (x509.PolicyConstraints(0, None), ""),
    ],
    ids=range(12),
)
def test_a_root_is_refused_exactly_if_its_nodes_would_reject_one_another(
    extension: x509.ExtensionType, refusal: str
) -> None:
    root = own(extensions=(CA, extension))
    node = msgspec.structs.replace(certificate_of(root), trusted=root[0])
    assert believe(node, node) == (not refusal)
    if refusal:
        with pytest.raises(InvalidArgumentError, match=refusal):
            CRYPTO.own_root(*root, NOW)
    else:
        assert CRYPTO.own_root(*root, NOW)[0] == root[0]
