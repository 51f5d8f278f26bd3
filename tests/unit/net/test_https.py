"""An external CA is asked over TLS, and what it signs is a node's certificate."""

from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding

from swarmd.ca.cfssl import certificate_in, cross_sign_request, sign_request
from swarmd.errors import InvalidArgumentError, UnavailableError
from swarmd.linux.clock import SystemClock
from swarmd.manager.signer import Signer
from swarmd.model.cluster import CAConfig, Cluster, ClusterSpec, ExternalCA, JoinSecrets
from swarmd.net.https import HTTPSigners
from tests.cfssl import CA, serving
from tests.unit.net.helpers.https import CRYPTO, FACTS, HOUR, NOW, OWN, ROOT, SHOWN


@pytest.mark.slow
async def test_a_certificate_says_what_it_was_to_say_though_the_ca_dates_it(tmp_path: Path) -> None:
    request, _ = CRYPTO.new_request()
    with serving(ROOT, OWN.trusted, tmp_path) as (url, asked):
        await HTTPSigners().reach(url, SHOWN)
        answer = await HTTPSigners().ask(url, sign_request(request, FACTS), SHOWN)
        assert len(asked) == 1
    certificate = certificate_in(answer)
    found = CRYPTO.facts(certificate)
    assert (found.node_id, found.organizational_unit, found.cluster_id, found.not_before) == (
        "node-2",
        "swarm-manager",
        "cluster",
        NOW - HOUR,
    )
    assert found.not_after > NOW + HOUR, "how long it lives is the CA's to say"
    assert CRYPTO.issuer(certificate, ROOT[0]) is not None


async def test_a_next_root_is_signed_as_one(tmp_path: Path) -> None:
    new = CRYPTO.new_root("cluster", NOW)
    body = cross_sign_request(CRYPTO.root_request(new), *CRYPTO.root_name(new[0]))
    with serving(ROOT, OWN.trusted, tmp_path) as (url, _):
        certificate = certificate_in(await HTTPSigners().ask(url, body, SHOWN))
    assert CRYPTO.issuer(certificate, ROOT[0]) is not None
    request, _ = CRYPTO.new_request()
    assert CRYPTO.issuer(CRYPTO.issue(request, new, FACTS), certificate) is not None


@pytest.mark.slow
async def test_who_is_not_the_ca_is_told_nothing(tmp_path: Path) -> None:
    """Its certificate is of another root, or names another host."""
    request, _ = CRYPTO.new_request()
    with serving(CRYPTO.new_root("thief", NOW), OWN.trusted, tmp_path) as (url, asked):
        with pytest.raises(UnavailableError, match=r"cannot be reached: .*certificate"):
            await HTTPSigners().reach(url, SHOWN)
        with pytest.raises(UnavailableError, match="did not sign"):
            await HTTPSigners().ask(url, sign_request(request, FACTS), SHOWN)
    assert asked == []


async def test_a_ca_is_asked_by_the_name_that_its_certificate_has(tmp_path: Path) -> None:
    with (
        serving(ROOT, OWN.trusted, tmp_path) as (url, _),
        pytest.raises(UnavailableError, match="cannot be reached"),
    ):
        await HTTPSigners().reach(url.replace("127.0.0.1", "localhost"), SHOWN)


async def test_a_url_without_tls_is_refused() -> None:
    with pytest.raises(UnavailableError, match="does not begin with https://"):
        await HTTPSigners().reach("http://127.0.0.1:1/sign", SHOWN)
    # Settings are accepted if one of several URLs answers.
    with pytest.raises(UnavailableError, match="does not begin with https://"):
        await HTTPSigners().ask("http://127.0.0.1:1/sign", b"", SHOWN)


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        (b"", "no certificate"),
        (b"[]", "no certificate"),
        (b'{"success": true, "result": null}', "no certificate"),
        (b'{"success": true, "result": {"certificate": ""}}', "no certificate"),
        (b'{"success": false, "errors": [{"code": 1, "message": "no profile"}]}', "no profile"),
    ],
)
def test_an_answer_without_a_certificate_says_why(answer: bytes, words: str) -> None:
    with pytest.raises(UnavailableError, match=f"has not signed: .*{words}"):
        certificate_in(answer)


async def test_a_password_in_a_url_is_in_no_error() -> None:
    for url in ("http://me:pass@127.0.0.1:1/sign", "https://me:pass@127.0.0.1:1/sign"):
        for asking in (HTTPSigners().reach(url, SHOWN), HTTPSigners().ask(url, b"", SHOWN)):
            with pytest.raises(UnavailableError, match=r"//127\.0\.0\.1:1/sign") as raised:
                await asking
            assert "pass" not in str(raised.value)


@pytest.mark.parametrize("place", ["127.0.0.1:x", "[::1"])
async def test_a_mistyped_url_is_refused_without_its_password(place: str) -> None:
    url = f"https://me:hush@{place}/sign"
    with pytest.raises(UnavailableError) as asked:
        await HTTPSigners().ask(url, b"", SHOWN)
    with pytest.raises(UnavailableError) as reached:
        await HTTPSigners().reach(url, SHOWN)
    assert "hush" not in f"{asked.value} {reached.value}"


@pytest.mark.slow
@pytest.mark.parametrize("wish", ["name", "authority", "second request"])
async def test_a_ca_gets_no_request_that_asks_for_more_than_a_key(
    tmp_path: Path, wish: str
) -> None:
    """A CA may copy names and extensions from a request, and any worker writes its own."""
    name = x509.Name.from_rfc4514_string("OU=swarm-manager" if wish == "name" else "")
    built = x509.CertificateSigningRequestBuilder().subject_name(name)
    if wish != "name":
        built = built.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    signed = built.sign(ec.generate_private_key(ec.SECP256R1()), SHA256())
    plain = CRYPTO.new_request()[0]
    request = signed.public_bytes(Encoding.PEM).decode()
    ports = SimpleNamespace(crypto=CRYPTO, signers=HTTPSigners(), clock=SystemClock())
    issuing = Signer(ports, lambda: SHOWN)
    with serving(ROOT, OWN.trusted, tmp_path) as (url, asked):
        config = CAConfig(external_cas=(ExternalCA(protocol="cfssl", url=url, ca_cert=""),))
        cluster = Cluster(
            id="cluster",
            spec=ClusterSpec(name="default", labels={}, ca_config=config),
            root_certificate=ROOT[0],
            root_key="",
            join_secrets=JoinSecrets(worker="", manager=""),
        )
        assert await issuing.issue(plain, FACTS, cluster)
        with pytest.raises(InvalidArgumentError, match="more than a key"):
            await issuing.issue(
                plain + request if wish == "second request" else request, FACTS, cluster
            )
        assert len(asked) == 1


def test_only_a_ca_certificate_with_the_roots_name_and_key_counts_as_cross_signed() -> None:
    """Cfssl signs with its default profile if it lacks the requested one."""
    old = CRYPTO.new_root("cluster", 0)
    new = CRYPTO.new_root("cluster", 0)
    body = cross_sign_request(CRYPTO.root_request(new), *CRYPTO.root_name(new[0]))
    bodies = (body, body.replace(b'"CA"', b'""'), body.replace(b"swarm-ca", b"other"))
    signed = [certificate_in(CA(old).answer(one)) for one in bodies]
    assert [CRYPTO.can_sign_as(one, new[0]) for one in signed] == [True, False, False]
    assert not CRYPTO.can_sign_as(old[0], new[0])
    assert CRYPTO.issuer("no certificate", old[0]) is None
