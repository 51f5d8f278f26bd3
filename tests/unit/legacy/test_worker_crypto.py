"""The calls of OpenSSL that were released as `ca.worker`, judged by `cryptography`."""

import contextlib
import ctypes
import logging
import random
import ssl
import subprocess

import pytest
from msgspec.structs import replace

from swarmd.errors import InvalidArgumentError, WireError
from swarmd.legacy.worker_crypto import certificates, cipher, libcrypto
from swarmd.legacy.worker_crypto.deferred import DeferredCrypto, prepare_manager
from swarmd.ports import SINCE
from tests.fuzz.certificates import with_byte
from tests.unit.ca.helpers.crypto import CRYPTO, DAY, NOW, ROOT, facts

KEY = bytes(range(32))
NONCE = bytes(range(12))
NEXT_ROOT = CRYPTO.new_root("cluster", NOW)


def issue(root=ROOT, **fields):
    return CRYPTO.issue(CRYPTO.new_request()[0], root, replace(facts("worker"), **fields))


def openssl(command, text=""):
    return subprocess.check_output(["openssl", *command.split()], input=text, text=True)


@pytest.fixture
def port(caplog):
    caplog.set_level(logging.INFO)
    return DeferredCrypto()


@pytest.mark.parametrize("size", [0, 1, 15, 16, 17, 1400, 1 << 20])
@pytest.mark.parametrize("kind", [bytes, bytearray, memoryview])
def test_both_encrypt_alike(size, kind):
    data = random.Random(size).randbytes(size)
    sealed = CRYPTO.seal(KEY, NONCE, data)
    assert cipher.seal(KEY, kind(NONCE), kind(data)) == sealed
    assert cipher.unseal(KEY, kind(NONCE), kind(sealed)) == data


@pytest.mark.parametrize("data", [b"", b"alive"])
def test_any_changed_bit_and_any_cut_is_refused_and_loads_nothing(port, caplog, data):
    whole = KEY + NONCE + CRYPTO.seal(KEY, NONCE, data)
    number = int.from_bytes(whole)
    size = len(whole)
    changed = [(number ^ 1 << bit).to_bytes(size) for bit in range(8 * size)]
    for text in changed + [whole[:end] for end in range(len(KEY), size)]:
        with pytest.raises(WireError):
            port.unseal(text[:32], text[32:44], text[44:])
    assert not caplog.records


@pytest.mark.parametrize(("key", "nonce"), [(KEY[1:], NONCE), (b"", NONCE), (KEY, NONCE[1:])])
def test_openssl_gets_no_short_buffer(key, nonce):
    with pytest.raises(libcrypto.NeedsFallbackError):
        cipher.seal(key, nonce, b"alive")


def test_a_request_has_a_new_key_and_passes_the_managers_checks():
    request, key = certificates.new_request()
    CRYPTO.check_request(request)
    certificate = CRYPTO.issue(request, ROOT, facts("worker"))
    assert openssl("x509 -noout -pubkey", certificate) == openssl("pkey -pubout", key)
    assert key.splitlines()[0] == CRYPTO.new_request()[1].splitlines()[0]
    assert key != certificates.new_request()[1]


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"organizational_unit": "swarm-manager"},
        {"cluster_id": ""},
        {"cluster_id": ' Müller, "集群"\\+\0'},
        {"not_before": -DAY, "not_after": NOW + 36_500 * DAY},
    ],
)
def test_both_read_the_same_facts(fields):
    chain = issue(**fields) + ROOT[0]
    for text in (chain, ROOT[0], "a comment\n" + chain.replace("\n", "\r\n")):
        assert certificates.facts(text) == CRYPTO.facts(text)


def test_both_find_the_same_issuer_at_each_step_of_a_rotation():
    old = ROOT[0]
    new = NEXT_ROOT[0]
    for certificate in (issue(), issue(NEXT_ROOT) + CRYPTO.cross_sign(new, ROOT, NOW), old):
        for trusted in (old, new, old + new, new + old):
            assert certificates.issuer(certificate, trusted) == CRYPTO.issuer(certificate, trusted)


def test_a_changed_certificate_has_no_issuer():
    certificate = issue()
    choices = random.Random(1)
    for position in range(400):
        text = with_byte(certificate, position, choices.randrange(256)).decode()
        with contextlib.suppress(libcrypto.NeedsFallbackError):
            certificates.facts(text)
            is_intact = "".join(text.split()) == "".join(certificate.split())
            assert bool(certificates.issuer(text, ROOT[0])) == is_intact


@pytest.mark.parametrize(
    "commands",
    [
        ["genrsa 2048"],
        ["ecparam -genkey -noout -name secp384r1"],
        ["ecparam -genkey -noout -name prime256v1", "ec -conv_form compressed"],
    ],
)
def test_another_kind_of_root_is_left_to_cryptography(port, caplog, tmp_path, commands):
    key = ""
    for command in commands:
        key = openssl(command, key)
    (tmp_path / "key").write_text(key)
    root = openssl(f"req -x509 -subj /CN=company -key {tmp_path}/key")
    assert port.issuer(issue((root, key)), root) == port.facts(root) == CRYPTO.facts(root)
    (record,) = caplog.records
    assert "built-in CA" in record.reason


def test_trailing_bytes_are_refused(port):
    text = ssl.DER_cert_to_PEM_cert(ssl.PEM_cert_to_DER_cert(issue()) + b"\0")
    assert port.issuer(text, ROOT[0]) is None


def test_an_external_cas_time_of_issue_is_read(port):
    assert port.facts(issue(node_id=f"{SINCE}86400")).not_before == DAY


@pytest.mark.parametrize("text", ["", "é", ROOT[1], ROOT[0][:93] + ROOT[0][-26:]], ids=range(4))
def test_other_text_gets_the_ports_error(port, text):
    with pytest.raises(InvalidArgumentError, match="not a certificate"):
        port.facts(text)


@pytest.mark.usefixtures("reloaded_functions")
def test_no_error_is_left_for_the_next_tls_read(monkeypatch):
    monkeypatch.setitem(libcrypto._PROTOTYPES, "ERR_peek_error", (ctypes.c_ulong, []))
    assert certificates.issuer(issue(), NEXT_ROOT[0]) is None
    assert libcrypto.call("ERR_peek_error", minimum=0) == 0
    with pytest.raises(libcrypto.NeedsFallbackError):
        certificates.facts(with_byte(ROOT[0], 0, 0).decode())
    assert libcrypto.call("ERR_peek_error", minimum=0) == 0


@pytest.fixture
def reloaded_functions():
    libcrypto._load_functions.cache_clear()
    yield
    libcrypto._load_functions.cache_clear()


@pytest.mark.usefixtures("reloaded_functions")
def test_a_python_without_these_functions_uses_cryptography_and_says_so(port, caplog, monkeypatch):
    monkeypatch.setitem(libcrypto._PROTOTYPES, "missing_function", (None, []))
    assert port.unseal(KEY, NONCE, port.seal(KEY, NONCE, b"alive")) == b"alive"
    (record,) = caplog.records
    assert "no shared OpenSSL 3" in record.reason


async def test_a_manager_uses_only_cryptography(port, monkeypatch):
    await prepare_manager(port)
    monkeypatch.delattr(libcrypto, "_load_functions")
    assert port.facts(ROOT[0]) == CRYPTO.facts(ROOT[0])
