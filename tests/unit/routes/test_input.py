"""What users write for routes gives a clean value, or a message that names the cause."""

import time
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from swarmd.ca.crypto import X509Crypto
from swarmd.errors import InvalidArgumentError
from swarmd.model.routing.routes import ROUTE, Route, option
from swarmd.model.settings import check_settings
from swarmd.routes.secrets import users_in


def test_a_route_has_one_form():
    text = "Shop.Example.com./api/:80, *.example.com:8000\nshop.example.com/api:80"
    assert option({ROUTE: text}, ROUTE) == (
        Route("shop.example.com", "/api", 80),
        Route("*.example.com", "", 8000),
    )


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("route", "shop.test", "end it with the port"),
        ("route", "shop.test:8000/api", "end it with the port"),
        ("route", "shop.test:65536", "end it with the port"),
        ("route", "https://shop.test:80", "leave out the scheme"),
        ("route", "bücher.test:80", "xn--"),
        ("route", "10.0.0.1:80", "domain name"),
        ("route", "a.*.test:80", "domain name"),
        ("route", "a#b.test:80", "domain name"),
        ("route", "a.test/'x:80", "a path is"),
        ("route", "a.test/%[src]:80", "a path is"),
        ("route", "a.test/a/../b:80", "a path is"),
        ("route", "a.test:80,a.test/:81", "two ports"),
        ("route-cookie", "a\n  server x", "letters, digits"),
        ("route-auth", "$HOME", "letters, digits"),
        ("route-allow", "fe80::1%a", "no network"),
        ("route-allow", ",", "1 to 100"),
        ("route-timeout", "1ms", "1s to 24h"),
        ("route-max-body", "much", "such as 10M"),
        ("route-rate", "20", "such as 20/s"),
        ("route-rate", "0/s", "such as 20/s"),
        ("route-rate", "200000/s", "at most 100000"),
        ("route-rate", "1/h,burst=25", "a day's requests"),
        ("route-redirect-from", "https://www.a.test", "only hosts"),
        ("route-forward-auth", "http://auth:9091/verify", "auth:9091/verify"),
        ("route-forward-auth", "auth:9091/a' if", "auth:9091/verify"),
        ("route-forward-auth", "auth:65536", "auth:9091/verify"),
        ("route-forward-auth-headers", "User,Host", "only the proxy"),
        ("route-response-header", "A: b\n  server x", "write lines"),
        ("route-response-header", "A: b\rC: d", "printable ASCII"),
        ("route-response-header", "A#: b", "letters, digits"),
        ("route-response-header", "A: b\na: c", "named twice"),
        ("route-response-header", "Content-Length: 0", "only the proxy"),
        pytest.param("route-response-header", "A: " + "b" * 4096, "4096 bytes", id="long header"),
    ],
)
def test_a_bad_value_is_refused(name: str, text: str, said: str):
    with pytest.raises(InvalidArgumentError, match=said):
        check_settings({f"swarmd.{name}": text})


@pytest.mark.parametrize(
    "text",
    [
        "",
        "ann:clear",
        "a'b:$2y$05$" + "a" * 53,
        "a:$2y$31$" + "a" * 53,
        "a:$5$rounds=99999$s$" + "a" * 43,
    ],
)
def test_passwords_that_are_unsafe_or_too_costly_are_refused(text: str):
    with pytest.raises(InvalidArgumentError, match="htpasswd"):
        users_in(text, "users")


def test_a_certificate_needs_its_own_key_in_any_order():
    crypto = X509Crypto()
    now = time.time_ns()
    root = crypto.new_site_root("swarm", now)
    pem = crypto.issue_site("*.shop.test", root, now, now + 10**15)
    certificate, begin, rest = pem.partition("-----BEGIN PRIVATE")
    facts = crypto.site_facts(f"Bag Attributes\n{begin}{rest}{certificate}".replace("\n", "\r\n"))
    assert (facts.pem, facts.names) == (pem, ("*.shop.test",))
    for text, said in (
        (certificate, "one private key"),
        (certificate + root[1], "not that of the first certificate"),
        (pem + " " * 65536, "over 64 KiB"),
        (pem.replace("MI", "AA", 1), "damaged"),
    ):
        with pytest.raises(InvalidArgumentError, match=said):
            crypto.site_facts(text)


def test_a_file_of_passwords_has_room_for_a_thousand_users_but_not_for_any_number():
    lines = [f"user{number}@example.com:$2y$05${'a' * 53}\n" for number in range(2000)]
    assert len(users_in("".join(lines[:1000]), "users")) == 1000
    with pytest.raises(InvalidArgumentError, match="over 128 KiB"):
        users_in("".join(lines), "users")


def _with_certificate(key: rsa.RSAPrivateKey, public: rsa.RSAPublicKey) -> str:
    name = x509.Name([])
    now = datetime(2026, 1, 1, tzinfo=UTC)
    pem = serialization.Encoding.PEM
    builder = x509.CertificateBuilder(name, name, public, 1, now, now)
    certificate = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    private = key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return (certificate.public_bytes(pem) + private).decode()


def _without_primes(bits: int) -> rsa.RSAPrivateKey:
    """Its validation would call it damaged."""
    p = (1 << bits // 2) - 1
    q = (1 << bits // 2) - 7
    numbers = rsa.RSAPrivateNumbers(p, q, 3, 3, 3, 3, rsa.RSAPublicNumbers(65537, p * q))
    return numbers.private_key(unsafe_skip_rsa_key_validation=True)


def test_an_rsa_key_must_have_a_usual_size_and_be_the_certificates():
    crypto = X509Crypto()
    good = rsa.generate_private_key(65537, 2048)
    text = _with_certificate(good, good.public_key())
    assert crypto.site_facts(text).pem == text
    with pytest.raises(InvalidArgumentError, match="not that of the first certificate"):
        crypto.site_facts(_with_certificate(_without_primes(2048), good.public_key()))
    for bits, said in ((1024, "2048 to"), (8200, "to 8192 bits"), (2048, "damaged")):
        key = _without_primes(bits)
        with pytest.raises(InvalidArgumentError, match=said):
            crypto.site_facts(_with_certificate(key, key.public_key()))


@pytest.mark.parametrize("name", ["p", "q", "d", "dmp1", "dmq1", "iqmp"])
def test_an_rsa_key_with_one_wrong_number_is_damaged(name: str):
    good = rsa.generate_private_key(65537, 2048)
    number = getattr(good.private_numbers(), name)
    der = good.private_bytes(
        serialization.Encoding.DER,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.NoEncryption(),
    )
    old, new = (n.to_bytes(256).lstrip(b"\0") for n in (number, number - 2))
    key = serialization.load_der_private_key(
        der.replace(old, new), None, unsafe_skip_rsa_key_validation=True
    )
    with pytest.raises(InvalidArgumentError, match="damaged"):
        X509Crypto().site_facts(_with_certificate(key, good.public_key()))
