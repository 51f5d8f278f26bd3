"""Certificates by DNS-01 in a simulated swarm, from the command line to each node's proxy."""

import logging

import pytest

from swarmd.model.spec import SECOND
from swarmd.ports.dns_zones import NameFacts
from swarmd.routes import dns_challenges
from swarmd.routes._dns_hazards import REWRITES_ZONE
from swarmd.store.apply import restore, snapshot
from tests.unit.routes.helpers.ordering import ON, replace_leader, shown
from tests.unit.routes.helpers.swarm import create, do, proxies
from tests.unit.stacks.simulated import Shop, simulated

pytestmark = pytest.mark.slow

TOKEN = "t0ps3cret"
BY_DNS = f"{ON} --acme-dns a.test=cloud --acme-dns-secret dns"
HOST = "www.a.test"
WEB = create("web", f"--replicas 0 --route {HOST}:80")
OTHER = create("other", "--replicas 0 --route b.test:80")


@pytest.fixture
def shop(tmp_path):
    with simulated(1, tmp_path) as made:
        write_secret(made, "create dns", f"# DNS\r\nexport LEXICON_CLOUD_AUTH_TOKEN='{TOKEN}'\r\n")
        yield made


@pytest.fixture
def ca(shop):
    return shop.swarm.world.acme


def write_secret(shop: Shop, command: str, text: str) -> None:
    (shop.folder / "secret").write_text(text)
    shop.ok(f"secret {command} {shop.folder}/secret")


def wait_until(shop: Shop, condition) -> None:
    assert shop.swarm.loop.run_until_complete(shop.swarm.world.until(condition, 90))


def stored(shop: Shop) -> list:
    return [txt for record in shop.view.certificates().values() for txt in record.challenges]


def test_the_hosts_of_a_zone_share_a_wildcard_without_the_ca_reaching_them(shop, ca):
    hosts = (HOST, "api.a.test", "*.a.test", "a.test", "x.eu.a.test")
    ca.elsewhere.update(hosts)
    do(shop, BY_DNS, create("web", f"--replicas 0 --route {':80,'.join(hosts)}:80"))
    assert {proxy.table.challenged for proxy in proxies(shop)} == {()}
    assert len(stored(shop)) == 3
    assert restore(snapshot(shop.view)).certificates() == shop.view.certificates()
    shop.wait(40)
    assert ca.orders == ["*.a.test", "a.test", "*.eu.a.test"]
    assert [shown(shop, host) for host in hosts] == [{f"order{n}"} for n in (0, 0, 0, 1, 2)]
    assert shop.ok("route ls").count("Simulated CA") == 5
    assert (ca.dns.records, stored(shop)) == ({}, [])


def test_names_that_share_one_value_are_proved_in_turn(shop, ca):
    hosts = ("me.a.test", "www.me.a.test", "x.eu.me.a.test")
    write_secret(shop, "update dns", "LEXICON_DUCKDNS_AUTH_TOKEN=a")
    shop.ok(f"{ON} --acme-dns me.a.test=duckdns --acme-dns-secret dns")
    do(shop, create("web", f"--replicas 0 --route {':80,'.join(hosts)}:80"), wait_s=70)
    assert (len(ca.issued), stored(shop)) == (1, []), "the CA may still have the first value"
    shop.wait(200)
    assert [shown(shop, host) for host in hosts] == [{f"order{n}"} for n in range(3)]
    assert (len(ca.orders), ca.dns.records) == (3, {})


def test_a_provider_that_rewrites_zones_is_refused(shop):
    error = shop(f"{ON} --acme-dns a.test=namecheap").err
    assert "--acme-dns a.test=cname --acme-dns ZONE=PROVIDER" in error
    assert "swarmd.acme-dns" not in shop.view.cluster.spec.labels


@pytest.mark.parametrize("moment", ["ordering", "issued"])
def test_such_a_provider_of_an_earlier_version_is_named_and_not_called(
    shop, ca, monkeypatch, moment
):
    ca.life = 300 * SECOND
    secret = "LEXICON_NAMECHEAP_AUTH_TOKEN=a\nLEXICON_CLOUD_AUTH_TOKEN=b"
    write_secret(shop, "update dns", secret)
    with monkeypatch.context() as earlier:
        earlier.delitem(REWRITES_ZONE, "namecheap")
        shop.ok(f"{ON} --acme-dns a.test=namecheap --acme-dns-secret dns")
        do(shop, WEB, wait_s=40 if moment == "issued" else 4)
    zone = dict(ca.dns.records)
    issued = len(ca.issued)
    assert (len(zone), issued) == ((0, 1) if moment == "issued" else (1, 0))
    replace_leader(shop)
    assert "renewed by the provider of a.test" in shop("status").out
    shop.wait(200)
    assert (ca.dns.records, len(ca.issued)) == (zone, issued)
    assert "namecheap rewrites the whole zone" in " ".join(shop.ok("route ls").split())

    ca.dns.records.clear()
    ca.dns.names["_acme-challenge.a.test"] = NameFacts(alias="a.spare.test")
    shop.ok("swarm update --acme-dns a.test=cname --acme-dns spare.test=cloud")
    wait_until(shop, lambda: len(ca.issued) > issued)
    assert "renewed by the provider" not in shop("status").out


def test_a_wildcard_is_renewed(shop, ca):
    ca.life = 60 * SECOND
    do(shop, BY_DNS, WEB)
    wait_until(shop, lambda: shown(shop, HOST) == {"order1"})
    assert not ca.dns.records


@pytest.mark.parametrize("moment", ["added", "issued", "stored"])
def test_the_next_leader_finishes_the_order_and_removes_the_record(shop, ca, moment):
    conditions = {
        "added": lambda: ca.dns.records,
        "issued": lambda: ca.issued,
        "stored": lambda: any(record.expires_at for record in shop.view.certificates().values()),
    }
    do(shop, BY_DNS, WEB, wait_s=0)
    wait_until(shop, conditions[moment])
    assert ca.dns.records
    replace_leader(shop)
    assert (ca.orders, shown(shop, HOST)) == (["*.a.test"], {"order0"})
    assert (ca.dns.records, stored(shop)) == ({}, [])


@pytest.mark.parametrize(
    "command", ["service rm web", "swarm update --acme-dns=", "swarm update --acme-email="]
)
def test_the_record_of_an_abandoned_order_is_removed(shop, ca, command):
    ca.dns.propagation_s = 3600
    do(shop, BY_DNS, WEB)
    assert ca.dns.records
    do(shop, command, wait_s=10)
    assert (ca.dns.records, stored(shop)) == ({}, [])


def test_a_slow_server_is_awaited_and_named_and_holds_up_no_other_host(shop, ca, monkeypatch):
    monkeypatch.setattr(dns_challenges, "_USUAL_PROPAGATION", 10 * SECOND)
    ca.dns.propagation_s = 30
    do(shop, BY_DNS, WEB, OTHER, wait_s=25)
    assert (shown(shop, HOST), shown(shop, "b.test")) == ({"swarm CA"}, {"order1"})
    assert "has not reached ns2" in shop.ok("route ls")
    wait_until(shop, lambda: shown(shop, HOST) == {"order0"})


def test_an_order_fails_if_its_record_never_arrives(shop, ca, monkeypatch):
    monkeypatch.setattr(dns_challenges, "_MAX_PROPAGATION", SECOND)
    ca.dns.propagation_s = 3600
    do(shop, BY_DNS, WEB, wait_s=15)
    assert "the next attempt is at" in shop.ok("route ls")
    assert not ca.dns.records


def test_a_cname_leads_to_a_spare_zone_but_to_no_other(shop, ca):
    name = "_acme-challenge.a.test"
    do(shop, f"{ON} --acme-dns a.test=cname --acme-dns spare.test=cloud --acme-dns-secret dns", WEB)
    assert f"{name} has no CNAME record: add one" in shop.ok("route ls")
    for facts, words in (
        (NameFacts(alias="a.bank.test"), "add that zone to --acme-dns"),
        (NameFacts(alias=name), "form a loop"),
    ):
        ca.dns.names[name] = facts
        shop.wait(10)
        assert words in shop.ok("route ls")
    ca.dns.names[name] = NameFacts(alias="a.spare.test")
    wait_until(shop, lambda: ca.issued)
    assert [(txt.zone, txt.name) for txt in ca.dns.records] == [("spare.test", "a.spare.test")]


def test_no_record_is_added_that_would_take_a_name_off_the_net(shop, ca):
    ca.dns.names["_acme-challenge.eu.a.test"] = NameFacts(hides_parent=True)
    do(shop, BY_DNS, create("web", "--replicas 0 --route x.eu.a.test:80"))
    assert "copy the wildcard's records to eu.a.test and *.eu.a.test" in shop.ok("route ls")
    assert (ca.dns.records, ca.orders) == ({}, [])


@pytest.mark.parametrize(
    ("text", "words"),
    [(f"LEXICON_CLOUD_AUTH_TOKEN={TOKEN}", "refuses the credentials"), (TOKEN, "line 1 of secret")],
)
def test_bad_credentials_hold_up_only_their_hosts_until_they_change(shop, ca, caplog, text, words):
    caplog.set_level(logging.DEBUG)
    shop.ok(BY_DNS)
    ca.dns.revoked.add(TOKEN)
    write_secret(shop, "update dns", text)
    do(shop, WEB, OTHER, "swarm update --task-history-limit 3", wait_s=25)
    for output in (shop(command).out for command in ("route ls", "status", "history web")):
        assert words in " ".join(output.split())
        assert TOKEN not in output
    assert TOKEN not in str([vars(record) for record in caplog.records])
    assert (shown(shop, "b.test"), stored(shop)) == ({f"order{ca.orders.index('b.test')}"}, [])
    write_secret(shop, "update dns", "LEXICON_CLOUD_AUTH_TOKEN=new")
    wait_until(shop, lambda: "swarm CA" not in shown(shop, HOST))


def wait_for_leftover(shop: Shop) -> None:
    wait_until(shop, lambda: any(txt.problem for txt in stored(shop)))
    shop.wait(3)
    assert "_acme-challenge.a.test is left over" in shop("status").out


@pytest.mark.parametrize("remedy", ["new credentials", "by hand", "zone given up"])
def test_a_failed_removal_is_a_problem_until_it_is_mended(shop, ca, monkeypatch, remedy):
    monkeypatch.setattr(dns_challenges, "_USUAL_PROPAGATION", 10 * SECOND)
    do(shop, BY_DNS, WEB)
    ca.dns.revoked.add(TOKEN)
    wait_for_leftover(shop)
    if remedy == "new credentials":
        write_secret(shop, "update dns", "LEXICON_CLOUD_AUTH_TOKEN=new")
        shop.wait(4)
        assert not ca.dns.records
    elif remedy == "by hand":
        replace_leader(shop)
        wait_for_leftover(shop)
        ca.dns.records.clear()
    else:
        ca.dns.is_silent = True
        shop.ok("swarm update --acme-dns=")
    wait_until(shop, lambda: not stored(shop))
    shop.wait(3)
    assert "left over" not in shop("status").out


@pytest.mark.parametrize(
    ("error", "is_served", "has_domain", "waited_s", "verdict"),
    [
        ("", False, True, 0, (True, "")),
        ("", None, True, 0, (True, "")),
        ("", True, True, 120, (False, "")),
        ("refused", False, True, 0, (False, "")),
        ("refused", False, True, 15, (True, "")),
        ("refused", True, False, 120, (False, "refused")),
        ("refused", None, True, 120, (False, "refused")),
        ("refused", None, False, 120, (True, "refused")),
    ],
)
def test_when_a_record_may_be_forgotten(error, is_served, has_domain, waited_s, verdict):
    assert verdict == dns_challenges._judge_removal(
        error=error, is_served=is_served, has_domain=has_domain, waited=waited_s * SECOND
    )


def test_a_removal_counts_only_when_the_servers_have_lost_the_record(shop, ca, monkeypatch):
    monkeypatch.setattr(dns_challenges, "_MAX_PROPAGATION", 10 * SECOND)
    ca.dns.ignores_removals = True
    do(shop, BY_DNS, WEB)
    wait_for_leftover(shop)


@pytest.mark.parametrize("commands", [(ON, BY_DNS), (BY_DNS, "swarm update --acme-dns=")])
def test_a_host_keeps_its_certificate_until_the_other_challenge_succeeds(shop, commands):
    do(shop, commands[0], WEB, wait_s=30)
    shop.ok(commands[1])
    seen = set()
    wait_until(shop, lambda: seen.update(shown(shop, HOST)) or shown(shop, HOST) == {"order1"})
    assert seen == {"order0", "order1"}


def test_settings_that_cannot_work_are_refused(shop, ca):
    ca.dns.revoked.add(TOKEN)
    on = f"{ON} --acme-dns-secret dns --acme-dns"
    for command, words in {
        f"{on} a.test": "write ZONE=PROVIDER",
        f"{on} *.a.test=cloud": "write ZONE=PROVIDER",
        f"{on} a.test=auto": "write ZONE=PROVIDER",
        f"{on} a.test=cloud:{TOKEN}": "write ZONE=PROVIDER",
        f"{on} a.test=cloud,A.test.=other": "a.test has two providers",
        f"{on} a.test=cname": "no zone has a provider",
        f"{on} a.test=other": "add a line such as LEXICON_OTHER_AUTH_TOKEN",
        f"{BY_DNS} --acme-dns-resolver ns.test": "write IP addresses",
        f"{BY_DNS} --acme-dns-secret=": "name their secret with --acme-dns-secret",
        f"{BY_DNS} --acme-dns-secret typo": "secret typo does not exist",
        f"{BY_DNS} --acme-email=": "add --acme-email",
        BY_DNS: "refuses the credentials",
    }.items():
        error = shop(command).err
        assert words in error
        assert TOKEN not in error
    assert "swarmd.acme-dns" not in shop.view.cluster.spec.labels
    ca.dns.revoked.clear()
    shop.ok(BY_DNS)
    assert "is needed to order certificates" in shop("secret rm dns").err


def test_a_missing_provider_is_refused_without_credentials_and_after_many_zones(shop, ca):
    ca.dns.missing.add("other")
    on = f"{ON} --acme-dns-secret dns --acme-dns"
    assert "has no DNS provider other" in shop(f"{on} a.test=other").err
    write_secret(shop, "update dns", "LEXICON_CLOUD_AUTH_TOKEN=a\nLEXICON_OTHER_AUTH_TOKEN=b")
    zones = ",".join(f"{name}.test=cloud" for name in "abcd")
    assert "has no DNS provider other" in shop(f"{on} {zones},e.test=other").err


def test_secrets_that_would_pass_the_login_and_do_harm_are_refused(shop):
    for zones, text, words in (
        ("a.test=transip", "LEXICON_TRANSIP_AUTH_API_KEY=key.pem", "the key itself"),
        ("a.test=cloud", "LEXICON_TTL=60", "line 1 of secret"),
        ("a.test=cloud", 'LEXICON_CLOUD_AUTH_USERNAME=""', "line 1 of secret"),
        ("a.test=cloud,ba.test=cloud", "LEXICON_CLOUD_ZONE_ID=1", "into one zone"),
    ):
        write_secret(shop, "update dns", text)
        assert words in shop(f"{ON} --acme-dns-secret dns --acme-dns {zones}").err
    shop.ok(f"{BY_DNS} --acme-dns www.a.test=cloud --acme-dns b.test=cname")
    shop.ok(f"secret create -l com.docker.stack.namespace=shop shop_dns {shop.folder}/secret")
    assert "stack shop can read" in shop("swarm update --acme-dns-secret shop_dns").err


def test_a_challenge_may_be_a_zone_of_its_own(shop):
    zones = "a.test=cname,_acme-challenge.a.test=cloud"
    do(shop, f"{ON} --acme-dns-secret dns --acme-dns {zones}", WEB, wait_s=30)
    assert shown(shop, HOST) == {"order0"}
