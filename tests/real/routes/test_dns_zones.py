"""The DnsZones port against two servers of Knot, of which only the first gets updates."""

import os
import sys

import pytest

from swarmd.ports.dns_zones import NameFacts
from tests.real.routes.knot import KEY, credentials, knot
from tools.lab.lab import Lab

pytestmark = pytest.mark.real

FIRST = "127.0.0.1"
SECOND = "127.0.0.2"
ZONES = {
    "shop.test": f"""\
@ NS ns
@ NS ns2
ns A {FIRST}
ns2 A {SECOND}
* A 192.0.2.1
*.eu A 192.0.2.1
www CNAME @
sub NS ns.elsewhere.test.
_acme-challenge TXT foreign
_acme-challenge.blog CNAME Blog.Spare.Test.
""",
    "aliased.test": "@ NS ns.shop.test.\n* CNAME balancer.cloud.test.\n",
    "half.test": "@ NS dead\n@ NS ns.shop.test.\ndead A 127.0.0.3\n",
    "dead.test": "@ NS dead.half.test.\n",
}
PROGRAM = """\
import asyncio
from swarmd.routes.dns_zones import *
try:
    print(asyncio.run(LexiconZones().{}))
except AcmeError as error:
    print(error)
"""


@pytest.fixture(scope="module")
def call():
    """Makes a call of the port inside the host, whose resolver is the first server."""
    lab = Lab(os.environ.get("SWARMD_TEST_LAB", "test")[:4] + "knot")
    host = f"{lab.prefix}1"
    lab.destroy()
    try:
        lab.create(1)
        with knot(lab, host, FIRST, ZONES), knot(lab, host, SECOND, ZONES):
            yield lambda text: lab.run(host, [sys.executable, "-c", PROGRAM.format(text)]).strip()
    finally:
        lab.destroy()


def txt(value: str, zone: str = "shop.test") -> str:
    return f"TxtRecord(zone='{zone}', name='_acme-challenge.{zone}', value='{value}')"


def test_a_value_is_added_and_removed_beside_others_and_each_server_is_asked(call):
    provider = f"DnsProvider('ddns', {credentials(FIRST)})"
    assert call(f"check_login({provider}, 'shop.test')") == "None"
    assert call(f"add({provider}, {txt('-a_b')})") == "None"
    assert call(f"poll({txt('-a_b')}, [])") == "{'ns.shop.test': True, 'ns2.shop.test': False}"
    assert call(f"remove({provider}, {txt('-a_b')})") == "None"
    assert call(f"poll({txt('-a_b')}, [])").count("False") == 2
    assert call(f"poll({txt('foreign')}, [])").count("True") == 2


@pytest.mark.parametrize(
    ("variables", "zone", "words"),
    [
        (credentials(FIRST, f"acme:AAAA{KEY}"), "shop.test", "refuses the credentials"),
        (credentials(FIRST, f"reader:{KEY}"), "shop.test", "refuses the credentials"),
        (credentials(FIRST), "other.test", "may change the zone other.test"),
        (credentials(FIRST, KEY), "shop.test", "LEXICON_DDNS_AUTH_TOKEN"),
        (credentials("127.0.0.3"), "shop.test", "cannot be reached"),
    ],
    ids=["wrong key", "no right", "other zone", "malformed key", "no server"],
)
def test_a_failed_update_is_an_error(call, variables, zone, words):
    answer = call(f"check_login(DnsProvider('ddns', {variables}), '{zone}')")
    assert words in answer
    assert KEY not in answer


@pytest.mark.parametrize(
    ("host", "facts"),
    [
        ("shop.test", NameFacts()),
        ("eu.shop.test", NameFacts()),
        ("www.shop.test", NameFacts()),
        ("us.shop.test", NameFacts(hides_parent=True)),
        ("blog.shop.test", NameFacts(alias="blog.spare.test")),
        ("aliased.test", NameFacts()),
        ("us.aliased.test", NameFacts(hides_parent=True)),
    ],
)
def test_records_of_a_name_are_told_from_those_of_a_wildcard(call, host, facts):
    zone = ".".join(host.split(".")[-2:])
    assert call(f"inspect('{zone}', '_acme-challenge.{host}', [])") == str(facts)


@pytest.mark.parametrize(
    ("text", "start"),
    [
        (f"find_zone('a.www.shop.test', ['{SECOND}'])", "shop.test"),
        ("find_zone('other.test', [])", "the leader cannot look up other.test"),
        (
            "inspect('shop.test', 'a.sub.shop.test', [])",
            "ns.shop.test, ns2.shop.test answered without",
        ),
        (f"poll({txt('a', 'half.test')}, [])", "{'ns.shop.test': False}"),
        (f"poll({txt('a', 'dead.test')}, [])", "no name server answers"),
    ],
)
def test_only_the_servers_that_have_the_zone_count(call, text, start):
    assert call(text).startswith(start)


def test_a_key_that_may_change_only_one_name_logs_in(call):
    provider = f"DnsProvider('ddns', {credentials(FIRST, f'narrow:{KEY}')})"
    assert call(f"check_login({provider}, 'shop.test')") == "None"
    assert "refuses the credentials" in call(f"add({provider}, {txt('a')})")
