"""What two ends agree on before a word is said, without sockets."""

import ssl

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import NameOID

from swarmd.net.contexts import client_context, peer_of, server_context
from swarmd.ports import Credentials
from tests.unit.net.pki import anonymous, credentials, root

MANAGER = credentials("node-1", "manager")
WORKER = credentials("node-2", "worker")
STRANGER = credentials("node-3", "worker", cluster_id="another")


def shaken(server: ssl.SSLContext, client: ssl.SSLContext) -> tuple[ssl.SSLObject, ssl.SSLObject]:
    """(server's end, client's end) after the handshake.  Raises SSLError if one end refused it."""
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    near = server.wrap_bio(to_server, to_client, server_side=True)
    far = client.wrap_bio(to_client, to_server)
    done: set[ssl.SSLObject] = set()
    for _ in range(10):
        for end in (far, near):
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue
            done.add(end)
    assert done == {near, far}
    return near, far


def only(version: ssl.TLSVersion) -> ssl.SSLContext:
    """A client that was not updated for years."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.maximum_version = version
    return context


def test_nodes_speak_tls_1_3_and_both_know_the_other() -> None:
    near, far = shaken(server_context(MANAGER), client_context(WORKER))
    assert (near.version(), far.version()) == ("TLSv1.3", "TLSv1.3")
    assert near.getpeercert()
    assert far.getpeercert()


def test_an_older_client_is_refused() -> None:
    with pytest.raises(ssl.SSLError):
        shaken(server_context(MANAGER), only(ssl.TLSVersion.TLSv1_2))


def test_an_older_server_is_refused() -> None:
    older = server_context(credentials("node-9", "manager"))
    older.minimum_version = older.maximum_version = ssl.TLSVersion.TLSv1_2
    shaken(older, only(ssl.TLSVersion.TLSv1_2))
    with pytest.raises(ssl.SSLError):
        shaken(older, client_context(anonymous()))


def test_a_client_with_another_swarms_certificate_is_refused() -> None:
    """Not taken for one without a certificate, who may ask to join."""
    shaken(server_context(MANAGER), client_context(anonymous()))
    with pytest.raises(ssl.SSLError):
        shaken(
            server_context(MANAGER),
            client_context(msgspec.structs.replace(STRANGER, trusted=MANAGER.trusted)),
        )


def test_a_certificate_of_the_same_root_that_is_no_nodes_is_read_as_well() -> None:
    """A company's own root signs others, some with two names in one part of their subject."""
    certificate, key = root("cluster")
    ca = x509.load_pem_x509_certificate(certificate.encode())
    own = ec.generate_private_key(ec.SECP256R1())
    names = [
        (NameOID.COMMON_NAME, "Ann"),
        (NameOID.USER_ID, "ann"),
        (NameOID.ORGANIZATION_NAME, "A"),
    ]
    signed = (
        x509.CertificateBuilder()
        .subject_name(
            x509.Name(
                [
                    x509.RelativeDistinguishedName(
                        x509.NameAttribute(oid, text) for oid, text in names
                    )
                ]
            )
        )
        .issuer_name(ca.subject)
        .public_key(own.public_key())
        .serial_number(7)
        .not_valid_before(ca.not_valid_before_utc)
        .not_valid_after(ca.not_valid_after_utc)
        .sign(load_pem_private_key(key.encode(), None), SHA256())  # type: ignore[arg-type]
    )
    shown = Credentials(
        certificate=signed.public_bytes(Encoding.PEM).decode(),
        key=own.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(),
        trusted=certificate,
    )
    near, _ = shaken(server_context(MANAGER), client_context(shown))
    peer = peer_of(near, "10.0.0.9")
    assert (peer.node_id, peer.role, peer.cluster_id) == ("Ann", "", "A")


def test_keys_are_loaded_by_a_python_without_memfd_create(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("os.memfd_create", raising=False)
    assert server_context(credentials("node-4", "manager")).get_ca_certs()
