"""The process that calls dns-lexicon, against an imitation of PowerDNS's API on the loopback."""

import asyncio
import io
import json
import logging
import subprocess
import sys
from types import SimpleNamespace

import pytest
import requests
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from swarmd.ports.acme import AcmeError
from swarmd.ports.dns_zones import DnsProvider, TxtRecord
from swarmd.routes import dns_provider, dns_zones
from swarmd.routes.dns_zones import LexiconZones

pytestmark = pytest.mark.slow

TOKEN = "t0ps3cret"
RECORD = TxtRecord(zone="eu.shop.test", name="_acme-challenge.eu.shop.test", value="proof")


@pytest.fixture
async def api(monkeypatch: pytest.MonkeyPatch):
    """It is also the proxy for all other hosts, so it sees any download."""
    state = SimpleNamespace(status=200, delay_s=0, requests=[], rrsets=[])

    async def answer(request: web.BaseRequest) -> web.Response:
        state.requests.append((request.method, request.path.rpartition("/")[2]))
        state.headers = request.headers
        await asyncio.sleep(state.delay_s)
        if state.status != 200 or request.headers.get("X-API-Key") != TOKEN:
            return web.Response(status=state.status, reason=TOKEN, text=TOKEN)
        if request.method == "PATCH":
            state.rrsets = (await request.json())["rrsets"]
        return web.json_response({"kind": "Native", "rrsets": state.rrsets})

    async with RawTestServer(answer) as server:
        url = f"http://127.0.0.1:{server.port}"
        for name, value in (("http_proxy", url), ("https_proxy", url), ("no_proxy", "127.0.0.1")):
            monkeypatch.setenv(name, value)
        variables = {"LEXICON_POWERDNS_AUTH_TOKEN": TOKEN, "LEXICON_POWERDNS_PDNS_SERVER": url}
        state.provider = DnsProvider("powerdns", variables)
        yield state


async def test_it_changes_the_given_zone_and_requests_nothing_else(api):
    await LexiconZones().add(api.provider, RECORD)
    (rrset,) = api.rrsets
    assert (rrset["name"], rrset["records"][0]["content"]) == (f"{RECORD.name}.", '"proof"')
    assert rrset["ttl"] == 120
    await LexiconZones().remove(api.provider, RECORD)
    assert api.rrsets[0]["records"] == []
    assert api.requests == [("GET", "eu.shop.test."), ("PATCH", "eu.shop.test.")] * 2


@pytest.mark.parametrize(
    ("status", "words"),
    [
        (401, "refuses the credentials: give --acme-dns-secret .*LEXICON_POWERDNS_AUTH_TOKEN"),
        (404, "answers 404: .* may change the zone eu.shop.test"),
        (503, "answers 503: wait"),
        (202, "fails with JSONDecodeError"),
    ],
)
async def test_no_error_quotes_the_provider(api, caplog, capfd, status, words):
    caplog.set_level(logging.DEBUG)
    api.status = status
    with pytest.raises(AcmeError, match=words) as caught:
        await LexiconZones().check_login(api.provider, RECORD.zone)
    assert TOKEN not in f"{caught.value} {caplog.text} {capfd.readouterr()} {api.provider}"


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("powerdsn", "has no DNS provider powerdsn: did you mean powerdns"),
        ("powerdns", "only LEXICON_POWERDNS_AUTH_TOKEN"),
    ],
)
async def test_an_unknown_provider_or_variable_is_refused_before_any_request(api, name, words):
    provider = DnsProvider(name, {**api.provider.variables, "LEXICON_POWERDNS_KEY": TOKEN})
    with pytest.raises(AcmeError, match=words):
        await LexiconZones().check_login(provider, RECORD.zone)
    assert api.requests == []


async def test_a_provider_is_found_without_credentials_or_a_request(api):
    await LexiconZones().check_installed("powerdns")
    with pytest.raises(AcmeError, match="write its name in dns-lexicon"):
        await LexiconZones().check_installed("xyz")
    assert api.requests == []


@pytest.mark.parametrize("name", ["route53", "oci", "qcloud", "softlayer", "gransy"])
@pytest.mark.parametrize(("is_packaged", "remedy"), [(True, "lead .* CNAME"), (False, "install")])
def test_a_provider_without_its_library_is_refused(monkeypatch, name, is_packaged, remedy):
    monkeypatch.setattr(sys, "prefix", sys.base_prefix if is_packaged else "/opt/venv")
    with pytest.raises(AcmeError, match=f"{name} needs a library that this swarmd lacks: {remedy}"):
        dns_provider._run(dns_zones.ProviderCall("find", DnsProvider(name, {}), RECORD))


async def test_a_call_that_hangs_is_ended(api, monkeypatch):
    monkeypatch.setattr(dns_zones, "_PROVIDER_TIMEOUT_S", 1)
    api.delay_s = 30
    with pytest.raises(AcmeError, match="did not answer within"):
        await LexiconZones().add(api.provider, RECORD)


def test_the_daemon_starts_without_the_libraries():
    code = "import sys, swarmd.daemon.main; print({'dns', 'lexicon'} & set(sys.modules))"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "set()\n"


async def test_no_password_of_the_host_reaches_the_provider(api, tmp_path, monkeypatch):
    (tmp_path / ".netrc").write_text("default login root password private\n")
    monkeypatch.setitem(dns_zones._ENVIRONMENT, "HOME", str(tmp_path))
    await LexiconZones().check_login(api.provider, RECORD.zone)
    assert "Authorization" not in api.headers


@pytest.mark.parametrize("name", ["cloudflare", "digitalocean", "hetzner"])
@pytest.mark.parametrize(
    ("status", "words"), [(403, "refuses the credentials"), (429, "429: wait"), (502, "502: wait")]
)
def test_an_outage_is_told_from_a_refusal(monkeypatch, name, status, words):
    """Hetzner's provider wraps the error.  Cloudflare's logs in, and reads the error as JSON."""
    zones = {"result": [{"name": RECORD.zone, "id": "1"}], "result_info": {"total_pages": 1}}

    def send(_session, request, **_):
        response = requests.Response()
        is_login = "/v4/zones?" in request.url
        response.status_code = 200 if is_login else status
        response.raw = io.BytesIO(json.dumps(zones).encode() if is_login else b"<html>")
        return response

    monkeypatch.setattr(requests.Session, "send", send)
    monkeypatch.setenv("TLDEXTRACT_CACHE_PATH", "")
    provider = DnsProvider(name, {f"LEXICON_{name.upper()}_AUTH_TOKEN": TOKEN})
    with pytest.raises(AcmeError, match=words):
        dns_provider._run(dns_zones.ProviderCall("add", provider, RECORD))
