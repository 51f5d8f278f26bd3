"""The root certificate and its rotation, before swarmd and before an engine's own swarm mode."""

import base64
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from swarmd.ca.crypto import X509Crypto
from swarmd.linux.clock import SystemClock
from tests.compat.twins import Twin, Twins
from tests.unit.ca.helpers.roots import own

pytestmark = pytest.mark.real

_NOW = SystemClock().wall()
_CA = "protocol=cfssl,url=https://127.0.0.1:1/sign"
#: None of them changes anything.
_REFUSED = [
    "swarm ca --rotate --ca-cert root.pem", "swarm ca --rotate --ca-key root.key",
    "swarm ca --rotate --ca-cert root.pem --ca-key other.key", "swarm ca --rotate --ca-cert none.pem",
    "swarm ca --rotate --ca-cert short.pem --ca-key short.key",
    "swarm ca --rotate --ca-cert two.pem --ca-key root.key",
    "swarm ca --rotate --ca-cert root.key --ca-key root.key",
    f"swarm ca --rotate --external-ca {_CA}", f"swarm ca --rotate --ca-cert root.pem --external-ca {_CA}",
    "swarm ca --rotate --cert-expiry 1m", "swarm ca --external-ca protocol=acme,url=x",
    "swarm update --external-ca protocol=cfssl", "swarm update --cert-expiry 59m",
    "swarm ca --rotate --detach x", "swarm ca -d", "swarm ca -q",
]  # fmt: skip


@pytest.fixture(scope="module")
def files(twins: Twins) -> Twins:
    """Certificates and keys where the commands run."""
    root = X509Crypto().new_root("acme", _NOW)
    short = own(days=300)
    for name, text in {
        "root.pem": root[0],
        "root.key": root[1],
        "other.key": own()[1],
        "short.pem": short[0],
        "short.key": short[1],
        "two.pem": root[0] + short[0],
    }.items():
        twins.write(name, text)
    return twins


@pytest.mark.parametrize("args", _REFUSED)
def test_what_docker_refuses_is_refused_in_its_words(files: Twins, args: str) -> None:
    ours, docker = files.each(lambda twin: twin.docker(args))
    assert (ours.code, ours.out) == (docker.code, docker.out)
    # Why an external CA cannot be reached comes after Docker's words.
    assert ours.err.startswith(docker.err.rstrip("\n"))


def _shape(value: Any) -> Any:
    """Which members there are."""
    if isinstance(value, dict):
        return {key: _shape(part) for key, part in value.items()}
    return type(value).__name__


def _swarm(twin: Twin) -> Any:
    return twin.ask("GET", "/swarm")[1]


def _is_over(twin: Twin) -> bool:
    """Whether the rotation has ended, and the node has reported the new root, which comes later."""
    if _swarm(twin)["RootRotationInProgress"]:
        return False
    return twin.docker("node ls --format '{{.TLSStatus}}'").out == "Ready\n"


@pytest.mark.parametrize(
    "args",
    ["swarm ca --rotate -q", "swarm ca --rotate --detach", "swarm ca --rotate --ca-cert root.pem --ca-key root.key -q",
     "swarm ca --rotate --cert-expiry 3h -q"],
)  # fmt: skip
def test_a_rotation_changes_the_same(files: Twins, args: str) -> None:
    before = files.each(_swarm)
    ours, docker = files.each(lambda twin: twin.docker(args))
    assert ours == docker
    for twin in files:
        twin.settle(lambda twin=twin: _is_over(twin))  # type: ignore[misc]  # mypy knows no defaults of lambdas
    after = files.each(_swarm)
    assert _shape(after[0]["Spec"]["CAConfig"]) == _shape(after[1]["Spec"]["CAConfig"])
    assert _shape(after[0]["TLSInfo"]) == _shape(after[1]["TLSInfo"])
    changed = [
        {
            "root": one["TLSInfo"]["TrustRoot"] != earlier["TLSInfo"]["TrustRoot"],
            "tokens": one["JoinTokens"] != earlier["JoinTokens"],
            "secret": one["JoinTokens"]["Worker"][-25:] != earlier["JoinTokens"]["Worker"][-25:],
            "count": one["Spec"]["CAConfig"].get("ForceRotate", 0)
            - earlier["Spec"]["CAConfig"].get("ForceRotate", 0),
            "life": one["Spec"]["CAConfig"]["NodeCertExpiry"],
        }
        for one, earlier in zip(after, before, strict=True)
    ]
    assert changed[0] == changed[1]


def test_both_show_the_subject_and_key_of_their_root_as_a_node_s_issuer(twins: Twins) -> None:
    for twin in twins:
        root = x509.load_pem_x509_certificate(twin.ok("swarm ca").encode())
        key = root.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        shown = twin.ok("node inspect --pretty self")
        for name, data in (("Subject", root.subject.public_bytes()), ("Public Key", key)):
            assert f" Issuer {name}:\t{base64.b64encode(data).decode()}\n" in shown
