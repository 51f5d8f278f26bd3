"""Tokens and client certificates: their life, their limits, and what the history says of them."""

import hashlib
import ssl
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import msgspec
import pytest

from swarmd.api import respond
from swarmd.api.access.gate import Gate
from swarmd.api.audit import Trace
from swarmd.ca.api_certificates import client_certificate, server_certificate
from swarmd.ca.crypto import X509Crypto
from swarmd.lib.api_tokens import digest_of, token_text
from swarmd.model.spec import SECOND
from swarmd.model.user import Caller
from swarmd.net.contexts import client_context, server_context
from swarmd.ports import Credentials
from tests.unit.api.access.parts import Client, caller
from tests.unit.api.fake_cluster import ROOT, request

CREATE = "POST /swarmd/tokens/create"
TEXT = token_text(ROOT[0], bytes(32))
CI = {"Name": "ci", "Digest": digest_of(TEXT), "Lifetime": 60 * SECOND, "Role": "deploy"}
NOW = datetime(2026, 12, 1, tzinfo=UTC)


@pytest.fixture
def gate(root: Client) -> Gate:
    cluster = root.api.cluster
    return Gate(SimpleNamespace(view=cluster.view, now=lambda: cluster.now), root.api.front, ())


def _said(answer) -> tuple[int, str]:
    return answer.status, msgspec.json.decode(answer.body)["message"]


async def _history(root: Client) -> list[str]:
    return [event["Text"] for event in (await root.ok("GET /swarmd/history", limit=1000))["Events"]]


async def test_a_token_works_until_it_expires(root: Client, gate: Gate) -> None:
    await root.ok(CREATE, CI)
    assert gate.remote(f"bearer {TEXT} ", None, "192.0.2.1").name == "ci(token)"
    assert gate.unnoted == {"ci"}
    root.api.cluster.now += 60 * SECOND
    status, message = _said(gate.remote(f"Bearer {TEXT}", None, "192.0.2.1"))
    assert (status, message.startswith("token ci expired at 2026-")) == (401, True)
    assert (await root.ok("GET /swarmd/tokens"))[0]["HasExpired"]


async def test_the_swarm_keeps_and_shows_nothing_that_logs_in(root: Client, gate: Gate) -> None:
    await root.ok(CREATE, CI)
    assert b"0" * 64 not in msgspec.json.encode(root.api.cluster.view().cluster.tokens)
    assert CI["Digest"] not in (await root.ask("GET /swarmd/tokens")).text
    for text in (CI["Digest"], TEXT[:-64] + CI["Digest"], ""):
        assert gate.remote(f"Bearer {text}", None, "192.0.2.1").status == 401


@pytest.mark.parametrize(
    ("line", "body"),
    [("DELETE /swarmd/tokens/ci", None), ("POST /swarmd/tokens/ci/update", {"Stacks": ["shop"]})],
)
async def test_the_leader_refuses_a_token_that_a_lagging_manager_still_accepts(
    root: Client, gate: Gate, line: str, body: object
) -> None:
    await root.ok(CREATE, CI)
    earlier = gate.remote(f"Bearer {TEXT}", None, "192.0.2.1")
    await root.ok(line, body)
    assert not gate.is_current(earlier)
    assert (await Client(root.api, earlier).ask("GET /services")).status == 401
    asked = msgspec.structs.replace(request(), caller=earlier)
    assert (await gate.refusal_of_leader("exec_create", asked)).status == 401


async def test_a_certificate_has_its_users_rights_and_goes_with_her(
    root: Client, gate: Gate
) -> None:
    await root.ok(
        "POST /swarmd/users/create", {"Name": "alice", "Role": "read"}, **{"no-password": "1"}
    )
    pem, key = client_certificate("alice-1", NOW, timedelta(days=1))
    body = {"Name": "alice-1", "User": "alice", "Lifetime": 60 * SECOND}
    assert (await root.ask(CREATE, {**body, "Certificate": pem + key})).status == 400
    await root.ok(CREATE, {**body, "Certificate": pem})
    await root.ok("POST /swarmd/users/alice/update", {"Role": "deploy", "Stacks": ["shop"]})
    der = ssl.PEM_cert_to_DER_cert(pem)
    assert gate.remote("", der, "192.0.2.1") == Caller(
        name="alice(token=alice-1)", rights=caller().rights, digest=hashlib.sha256(der).hexdigest()
    )
    await root.ok("DELETE /swarmd/users/alice")
    assert gate.remote("", der, "192.0.2.1").status == 401
    assert (await _history(root))[-3:] == [
        "token alice-1 created with the rights of user alice",
        "user alice given the role deploy in shop",
        "user alice removed, token alice-1 revoked",
    ]


def _shake_hands(server: Credentials, client: Credentials) -> None:
    """As two nodes do."""
    up = ssl.MemoryBIO()
    down = ssl.MemoryBIO()
    ends = (
        client_context(client).wrap_bio(down, up),
        server_context(server).wrap_bio(up, down, server_side=True),
    )
    for end in ends * 3:
        try:
            end.do_handshake()
        except ssl.SSLWantReadError:
            continue


def test_no_certificate_of_the_api_passes_as_a_nodes() -> None:
    certificate, key = server_certificate(ROOT, ["m1"], NOW)
    server = Credentials(certificate=certificate, key=key, trusted=ROOT[0])
    _shake_hands(server, Credentials(trusted=ROOT[0]))
    for one, its_key in (
        client_certificate("swarm-manager", NOW, timedelta(1)),
        (certificate, key),
    ):
        with pytest.raises(ssl.SSLError, match=r"self.signed|purpose"):
            _shake_hands(server, Credentials(certificate=one, key=its_key, trusted=ROOT[0]))
    facts = X509Crypto().facts(certificate)
    assert (facts.cluster_id, facts.organizational_unit) == ("", "")


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"Role": "administer", "Stacks": ["shop"]}, "use the role deploy"),
        ({"Stacks": [""]}, "invalid stack"),
        ({"Grants": ["root"]}, "unknown grant root"),
        ({"Lifetime": 0}, "at least a second"),
        ({"Name": "a b"}, "a token name has"),
        ({"Digest": "secret"}, "SHA-256"),
        ({"User": "alice"}, "either a role"),
        ({"User": "bob", "Role": None}, "user bob not found"),
        ({"Stack": "shop"}, "unknown field"),
    ],
)
async def test_a_token_that_makes_no_sense_is_refused(
    root: Client, change: dict, said: str
) -> None:
    assert said in (await root.ask(CREATE, CI | change)).text
    assert await root.ok("GET /swarmd/tokens") == []


@pytest.mark.parametrize(
    ("labels", "said"),
    [
        ({"swarmd.api-listen": ":2377"}, "nodes use port 2377"),
        ({"swarmd.api-listen": "m1:2376"}, "or IP:PORT"),
        ({"swarmd.api-listen": ":2376", "swarmd.api-certificate": "gone"}, "no secret gone"),
        ({"swarmd.api-listen": ":2376", "swarmd.api-certificate": "shop_key"}, "fullchain.pem"),
    ],
)
async def test_settings_that_would_close_the_api_are_refused(root: Client, labels, said) -> None:
    body = {"Name": "default", "Labels": labels}
    assert said in (await root.ask("POST /swarm/update", body, version=root.version)).text


async def test_a_caller_cannot_flood_the_history_with_refusals(root: Client, caplog) -> None:
    trace = Trace(root.api.front, lambda: "n1", lambda: 0.0)
    asked = msgspec.structs.replace(request(), caller=caller(), principal="ci")
    for number in range(60):
        await trace.refused(asked, respond.error(403, f"no\n  {number // 2}"))
    refusals = [text for text in await _history(root) if text.startswith("refused")]
    assert refusals == [f"refused: no {number}" for number in range(20)]
    assert caplog.messages.count("a request was refused") == 60
    assert "refused: no" not in (await root.of("read", "").ask("GET /swarmd/history")).text
