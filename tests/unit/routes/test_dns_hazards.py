"""No provider of dns-lexicon changes more than the challenge's own value.

The providers' code runs against imitations of their APIs, in place of any connection.
"""

import io
import json
from urllib.parse import parse_qsl, urlsplit

import pytest
import requests
import tldextract
from lexicon._private.discovery import find_providers

from swarmd.ports.acme import AcmeError
from swarmd.ports.dns_zones import DnsProvider, TxtRecord
from swarmd.routes import dns_provider
from swarmd.routes._dns_hazards import NOT_REPEATABLE, REWRITES_ZONE, SINGLE_VALUE
from swarmd.routes.dns_zones import ProviderCall

#: They add and delete one record, or write the name's other TXT values back.
HARMLESS = """
    aliyun arvancloud aurora azure cloudflare cloudns cloudxns conoha ddns desec devnomads
    digitalocean dinahosting directadmin dnsimple dnsmadeeasy dnspark dnspod dnsservices
    dreamhost dynu easydns easyname euserv exoscale gandi glesys googleclouddns gransy gratisdns
    henet hetzner hostingde hover httpnet infoblox infomaniak internetbs inwx ionos linode
    linode4 luadns memset misaka mythicbeasts namecom namesilo netcup nfsn njalla nsone oci
    onapp ovh plesk pointhq porkbun powerdns qcloud rage4 rcodezero regfish route53 safedns
    scaleway softlayer timeweb transip ultradns vercel vultr wedos yandex zeit zilore
"""
OTHERS = {
    "auto": "it would choose any provider, so --acme-dns refuses its name",
    "godaddy": "swarmd removes the value by itself",
    "sakuracloud": "it writes all records back just as it has read them, as that API demands",
}
RECORD = TxtRecord(zone="shop.com", name="_acme-challenge.shop.com", value="proof")


def test_each_provider_is_judged():
    judged = {*HARMLESS.split(), *OTHERS, *REWRITES_ZONE, *SINGLE_VALUE, *NOT_REPEATABLE}
    advice = "read what its create_record and delete_record write, also if they are called twice"
    assert set(find_providers()) == judged, advice


@pytest.fixture
def serve(monkeypatch):
    """Lets `answer(method, path, query, body)` answer all requests."""

    def use(answer):
        def send(_session, request, **_):
            url = urlsplit(request.url)
            response = requests.Response()
            body = json.loads(request.body) if request.body else None
            reply = answer(request.method, url.path, dict(parse_qsl(url.query)), body)
            text = reply if isinstance(reply, str) else json.dumps(reply)
            response.status_code = 200
            response.raw = io.BytesIO(text.encode())
            return response

        monkeypatch.setattr(requests.Session, "send", send)

    offline = tldextract.TLDExtract(cache_dir=None, suffix_list_urls=())
    monkeypatch.setattr(tldextract, "TLDExtract", lambda **_: offline)
    monkeypatch.setattr(tldextract, "extract", offline)
    return use


def call(action, name, *options):
    variables = {f"LEXICON_{name}_{option}".upper(): "secret" for option in options}
    dns_provider._run(ProviderCall(action, DnsProvider(name, variables), RECORD))


@pytest.mark.parametrize("name", REWRITES_ZONE)
@pytest.mark.parametrize("action", ["find", "login", "add", "remove"])
def test_one_that_rewrites_the_zone_is_never_called(serve, name, action):
    sent = []
    serve(lambda *request: sent.append(request))
    with pytest.raises(AcmeError, match=r"rewrites the whole zone.*--acme-dns shop.com=cname"):
        call(action, name)
    assert sent == []


@pytest.mark.parametrize("others", [[], ["foreign"]])
def test_godaddy_writes_only_to_the_challenge_s_name(serve, others):
    own = "/v1/domains/shop.com/records/TXT/_acme-challenge"
    records = [{"type": "TXT", "name": "_acme-challenge", "data": value} for value in others]

    def answer(method, path, _query, body):
        if method == "GET":
            return records if "/records" in path else {"domainId": 1}
        assert path == own
        records[:] = body or []
        return ""

    serve(answer)
    for action, values in (("add", [*others, "proof"]), ("remove", others), ("remove", others)):
        call(action, "godaddy", "auth_key", "auth_secret")
        assert [record["data"] for record in records] == values


def test_a_repeated_removal_leaves_the_other_values_at_constellix(serve):
    values = ["foreign", "proof"]

    def answer(method, path, _query, body):
        if path.endswith("/domains/"):
            return [{"name": RECORD.zone, "id": 1}]
        if method != "GET":
            values[:] = [entry["value"] for entry in (body or {}).get("roundRobin", ())]
        entries = [{"value": f'"{value}"'} for value in values]
        return [
            {"id": 2, "type": "TXT", "name": "_acme-challenge", "ttl": 1, "roundRobin": entries}
        ]

    serve(answer)
    for _ in range(2):
        call("remove", "constellix", "auth_username", "auth_token")
        assert values == ["foreign"]


def test_no_foreign_value_is_replaced_at_zonomi(serve):
    values = ["foreign"]

    def answer(_method, _path, query, _body):
        if query["action"] == "SET":
            values[:] = [query["value"]]
        row = f'<record type="TXT" name="{RECORD.name}" content="{{}}" ttl="1"/>'
        return f"<result><is_ok>OK:</is_ok>{''.join(map(row.format, values))}</result>"

    serve(answer)
    with pytest.raises(AcmeError, match="cannot add a second TXT value"):
        call("add", "zonomi", "auth_token")
    assert values.pop() == "foreign"
    for _ in range(2):
        call("add", "zonomi", "auth_token")
        assert values == ["proof"]
