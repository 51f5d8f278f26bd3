"""The ACME client against a server on the loopback that answers as it is told."""

import json
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime
from types import SimpleNamespace
from urllib.parse import urlsplit

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from josepy.b64 import b64decode
from msgspec.structs import replace

from swarmd.ca.crypto import X509Crypto
from swarmd.ports.acme import Account, AcmeError
from swarmd.routes import acme, acme_calls
from swarmd.routes.acme import AcmeClient

LIMITED = json.dumps({"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too\nmany."})


class Server:
    def __init__(self) -> None:
        self.status = 200
        self.text = ""
        self.headers = {}
        #: by path, instead of `text`
        self.texts: dict[str, str] = {}
        #: by path, (status, JSON) of its next answers
        self.queued: dict[str, list[tuple[int, dict]]] = {}
        self.port = 0
        #: (path, payload) of each request that has one
        self.posted: list[tuple[str, dict]] = []

    async def answer(self, request: web.BaseRequest) -> web.Response:
        if request.path == "/directory":
            url = f"http://127.0.0.1:{self.port}/call"
            return web.json_response(
                dict.fromkeys(("newAccount", "newOrder", "renewalInfo"), url) | {"newNonce": url}
            )
        if request.method == "HEAD":
            return web.Response(headers={"Replay-Nonce": "AAAA"})
        if request.method == "POST" and (payload := (await request.json())["payload"]):
            self.posted.append((request.path, json.loads(b64decode(payload))))
        if queued := self.queued.get(request.path):
            status, content = queued.pop(0)
            return web.json_response(content, status=status, headers=self.headers)
        text = self.texts.get(request.path, self.text).replace(
            "TOKEN", request.path.rpartition("/")[2]
        )
        return web.Response(status=self.status, text=text, headers=self.headers)

    async def account(self) -> Account:
        key, _ = await AcmeClient().new_key()
        directory = f"http://127.0.0.1:{self.port}/directory"
        return Account(directory=directory, email="ops@example.com", key=key, url="account")


@pytest.fixture
async def server(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Server]:
    monkeypatch.setenv("no_proxy", "*")
    made = Server()
    async with RawTestServer(made.answer) as running:
        made.port = running.port
        yield made


def from_now(**time: int) -> datetime:
    return datetime.now(UTC) + timedelta(**time)  # noqa: TID251


@pytest.mark.parametrize(
    ("answer", "words", "is_down", "wait_s"),
    [
        ((429, LIMITED, "7200"), r"limits this swarm: too\\nmany$", False, 7200),
        ((429, LIMITED, "soon"), "limits this swarm", False, 3600),
        ((503, LIMITED, "11"), "too", True, 11),
        ((503, "<html>", "date"), "answers 503", True, 86_400),
        ((200, "<html>", ""), "does not answer as an ACME directory", True, 0),
        ((400, '{"detail": "bad name"}', ""), "refuses: bad name", False, 0),
    ],
)
async def test_a_refusal_is_a_clause_with_the_time_to_wait(
    server: Server, answer, words, is_down, wait_s
):
    status, text, retry_after = answer
    retry_after = retry_after.replace("date", format_datetime(from_now(days=1), usegmt=True))
    server.status = status
    server.text = text
    server.headers = {"Retry-After": retry_after}
    account = await server.account()
    with pytest.raises(AcmeError, match=words) as caught:
        await AcmeClient().order(account, "shop.test", account.key)
    assert (caught.value.is_down, caught.value.wait_s) == (is_down, pytest.approx(wait_s, rel=0.01))


async def test_an_order_whose_authorization_has_expired_is_given_up(server: Server):
    url = f"http://127.0.0.1:{server.port}/"
    account = await server.account()
    order = {"status": "invalid", "authorizations": [f"{url}authorization"]}
    server.texts = {"/order": json.dumps(order), "/authorization": '{"status": "expired"}'}
    server.headers = {"Replay-Nonce": "AAAA"}
    with pytest.raises(AcmeError, match="has expired") as caught:
        await AcmeClient().finish(account, "shop.test", account.key, f"{url}order")
    assert not caught.value.is_down


@pytest.mark.parametrize(
    ("answered", "words"),
    [
        ({"status": "pending", "error": {"detail": "no route"}}, "could not verify .*: no route"),
        ({"status": "processing"}, "has not verified its name within"),
    ],
)
async def test_a_name_that_the_ca_leaves_pending_holds_up_no_other(
    server: Server, answered, words, monkeypatch
):
    monkeypatch.setattr(acme_calls, "_FINISH_TIMEOUT_S", 1.0)
    url = f"http://127.0.0.1:{server.port}/"
    account = await server.account()
    challenge = {"type": "http-01", "url": f"{url}challenge", "token": "A" * 22}
    answers = {
        "/order": {"status": "pending", "authorizations": [f"{url}authorization"]},
        "/authorization": {"status": "pending", "challenges": [challenge]},
        "/challenge": challenge | answered,
    }
    server.texts = {path: json.dumps(one) for path, one in answers.items()}
    server.headers = {"Replay-Nonce": "AAAA", "Retry-After": "86400", "Link": f'<{url}>;rel="up"'}
    with pytest.raises(AcmeError, match=words) as caught:
        await AcmeClient().finish(account, "shop.test", account.key, f"{url}order")
    assert (caught.value.is_down, caught.value.wait_s) == (False, 0)


@pytest.mark.parametrize("kept", [[], ["mailto:ops@example.com"], ["mailto:old@example.com"]])
async def test_a_known_account_gets_the_address_but_no_binding_again(server: Server, kept):
    url = f"http://127.0.0.1:{server.port}/account"
    server.text = json.dumps({"status": "valid", "contact": kept})
    server.headers = {"Replay-Nonce": "AAAA", "Location": url}
    account = replace(await server.account(), url="", binding=("kid", "a" * 43))
    assert await AcmeClient().register(account) == url
    assert not any("externalAccountBinding" in payload for _, payload in server.posted)
    changes = [payload for path, payload in server.posted if path == "/account"]
    assert changes == [{"contact": ["mailto:ops@example.com"]}] * ("old" in str(kept))


async def test_the_hint_is_a_time_in_the_cas_window(server: Server):
    crypto = X509Crypto()
    now = int(from_now().timestamp()) * 10**9
    chain = crypto.issue_site("shop.test", crypto.new_site_root("id", now), now, now + 10**15)
    window = {"start": from_now(days=2).isoformat(), "end": from_now(days=3).isoformat()}
    server.text = json.dumps({"suggestedWindow": window})
    server.headers = {"Retry-After": "86400"}
    renew_s, again_s = await AcmeClient().hint(await server.account(), chain)
    assert 1.9 < renew_s / 86_400 < 3
    assert again_s == pytest.approx(86_400, rel=0.1)


@pytest.mark.parametrize(
    ("status", "text", "is_ours"),
    [(200, "TOKEN.print", True), (200, "TOKEN.other", False), (200, "", False), (404, "", False)],
)
async def test_only_the_accounts_answer_shows_that_a_name_leads_here(server, status, text, is_ours):
    server.status = status
    server.text = text
    problem = await AcmeClient(server.port).check("shop.test", "print", "127.0.0.1")
    assert problem == ("" if is_ours else "another server answers at an address of its name")


@pytest.mark.parametrize("port", ["", ":443"])
async def test_a_load_balancers_redirect_to_https_is_followed(port: str, monkeypatch):
    asked = []
    get = aiohttp.ClientSession.get

    async def answer(request: web.BaseRequest) -> web.Response:
        if len(asked) == 1:
            place = f"https://shop.test{port}{request.path}"
            return web.Response(status=301, headers={"Location": place})
        return web.Response(text=f"{request.path.rpartition('/')[2]}.print")

    def without_tls(session: aiohttp.ClientSession, url: str, **_: object):
        asked.append(url.partition(":")[0])
        return get(session, running.make_url(urlsplit(url).path), allow_redirects=False)

    monkeypatch.setattr(aiohttp.ClientSession, "get", without_tls)
    async with RawTestServer(answer) as running:
        assert await AcmeClient(running.port).check("shop.test", "print", "127.0.0.1") == ""
    assert asked == ["http", "https"]


@pytest.mark.parametrize("challenge_status", [200, 409])
async def test_an_order_outlasts_a_pending_challenge_and_lagging_replicas(
    server: Server, challenge_status: int, monkeypatch
):
    monkeypatch.setattr(acme_calls, "time", SimpleNamespace(sleep=lambda _: None))
    url = f"http://127.0.0.1:{server.port}/"
    account = await server.account()
    crypto = X509Crypto()
    now = int(from_now().timestamp()) * 10**9
    challenge = {"type": "http-01", "url": f"{url}challenge", "token": "A" * 22}
    order = {
        "authorizations": [f"{url}authorization"],
        "finalize": f"{url}finalize",
        "certificate": f"{url}chain",
    }
    missing = (404, {"detail": "not found"})
    states = ("pending", "pending", "ready", "ready", "ready", "valid")
    server.queued = {
        "/order": [missing, *((200, order | {"status": state}) for state in states)],
        "/authorization": [missing, *[(200, {"status": "pending", "challenges": [challenge]})] * 2],
        "/challenge": [(challenge_status, challenge)],
        "/finalize": [(403, {"type": "urn:ietf:params:acme:error:orderNotReady"}), (200, order)],
        "/chain": [missing, missing],
    }
    server.text = crypto.new_site_root("id", now)[0]
    server.headers = {"Replay-Nonce": "AAAA", "Link": f'<{url}>;rel="up"'}
    chain, _ = await AcmeClient().finish(account, "shop.test", account.key, f"{url}order")
    assert chain == server.text
    assert [path for path, _ in server.posted].count("/challenge") == 1
    assert [path for path, _ in server.posted].count("/finalize") == 2, "none after its success"

    server.queued["/order"] = [missing] * 6
    with pytest.raises(AcmeError, match="refuses: not found"):
        await AcmeClient().finish(account, "shop.test", account.key, f"{url}order")


async def test_a_silent_address_passes_the_check_but_is_found(server: Server, monkeypatch):
    async def resolve(_host: str) -> list[str]:
        return ["127.0.0.1", "127.0.0.2"]

    monkeypatch.setattr(acme, "_resolve_addresses", resolve)
    server.text = "TOKEN.print"
    client = AcmeClient(server.port)
    assert await client.check("shop.test", "print") == ""
    assert await client.find_silent_addresses("shop.test") == ["127.0.0.2"]
