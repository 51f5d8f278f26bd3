"""Certificates by ACME in a simulated swarm, from the command line to each node's proxy."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd.api.extensions.metrics import of_routes
from swarmd.model.spec import SECOND
from swarmd.ports.acme import AcmeError
from swarmd.routes import certificates, ordering
from swarmd.routes.certificates import records_of
from swarmd.sim.fakes.crypto import SimCrypto
from swarmd.sim.fakes.signers import SimAcme
from swarmd.store.apply import restore, snapshot
from tests.unit.routes.helpers.ordering import ON, replace_leader, shown
from tests.unit.routes.helpers.swarm import create, do, proxies
from tests.unit.stacks.simulated import Shop, simulated

pytestmark = pytest.mark.slow

WEB = create("web", "--replicas 0 --route a.test:80")


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with simulated(1, tmp_path) as made:
        yield made


@pytest.fixture
def ca(shop: Shop) -> SimAcme:
    return shop.swarm.world.acme


def test_many_hosts_cost_one_order_each_and_few_reloads(shop: Shop, ca: SimAcme):
    hosts = [f"h{number}.test" for number in range(30)]
    routes = ",".join(f"{host}:80" for host in (*hosts, "*.all.test"))
    do(shop, ON, create("web", f"--replicas 0 --route {routes}"), create("other", ""))
    assert "swarm CA (ordering)" in shop.ok("route ls")
    for number in range(12):
        do(shop, f"service update -d --label-add n={number} other")
    assert (ca.orders, shown(shop, "h29.test")) == (hosts, {"order29"})
    assert [(one.starts, one.table.challenged) for one in proxies(shop)] == [(4, ())] * 3
    assert shop.ok("route ls").count("Simulated CA") == 30
    assert "h29.test got a certificate from Simulated CA" in shop.ok("history web")
    (metric,) = of_routes(shop.view, SimCrypto(bytes), shop.view.time)
    assert [sample.labels["host"] for sample in metric.samples] == hosts


def test_a_new_leader_finishes_the_order_that_the_old_one_began(shop: Shop, ca: SimAcme):
    do(shop, ON, WEB, wait_s=0)
    assert shop.swarm.loop.run_until_complete(shop.swarm.world.until(lambda: bool(ca.issued), 30))
    replace_leader(shop)
    replace_leader(shop)
    assert (ca.orders, shown(shop)) == (["a.test"], {"order0"})


def test_a_name_that_leads_elsewhere_is_not_ordered_until_the_operator_insists(shop, ca):
    ca.elsewhere.add("a.test")
    do(shop, ON, WEB, wait_s=30)
    assert (ca.calls, shown(shop)) == (0, {"swarm CA"})
    for command in ("route ls", "service explain web", "history web"):
        assert shop.ok(command).count("another server answers") == 1
    do(shop, "swarm update --acme-skip-check")
    assert "the CA could not verify its name" in shop.ok("route ls")


def test_the_pause_that_the_ca_asks_for_outlasts_the_leader_and_spares_other_hosts(shop, ca):
    ca.errors["a.test"] = AcmeError("the CA limits this swarm", wait_s=600)
    do(shop, ON, WEB)
    ca.errors.clear()
    replace_leader(shop)
    do(shop, create("other", "--replicas 0 --route b.test:80"), wait_s=45)
    assert ca.orders == ["b.test"]
    assert "limits this swarm; the next attempt is at" in shop.ok("route ls")


def test_the_old_certificate_goes_on_while_the_ca_is_down(shop: Shop, ca: SimAcme):
    ca.life = 60 * SECOND
    do(shop, ON, WEB, wait_s=35)
    ca.errors[""] = AcmeError("the CA cannot be reached", is_down=True)
    ca.life = 3600 * SECOND
    shop.wait(15)
    assert shown(shop) == {"order0"}
    assert "its certificate is not renewed: the CA cannot be reached" in shop.ok("route ls")
    assert "a.test needs a new certificate" in shop("status").out
    ca.errors.clear()
    shop.wait(20)
    assert "Nothing is wrong" in shop.ok("status")
    assert (shown(shop), len(shop.ok("route ls").splitlines())) == ({"order1"}, 2)


def test_the_cas_hint_brings_a_renewal_forward(shop: Shop, ca: SimAcme):
    ca.life = 180 * SECOND
    ca.renew_s = 0
    do(shop, ON, WEB, wait_s=75)
    assert shown(shop) == {"order1"}


def test_a_certificate_that_the_ca_does_not_know_keeps_no_other_from_its_hint(
    shop, ca, monkeypatch
):
    asked = []

    async def hint(_account: object, chain: str) -> tuple[None, float]:
        asked.append(chain)
        if chain == asked[0]:
            raise AcmeError("the CA answers 404")
        return None, 60.0

    monkeypatch.setattr(ca, "hint", hint)
    monkeypatch.setattr(ordering, "HOUR", 5 * SECOND)
    do(shop, ON, create("web", "--replicas 0 --route a.test:80,b.test:80"), wait_s=20)
    assert len(set(asked)) == 2


def test_a_certificate_waits_for_its_route_to_return_and_then_goes(shop, ca, monkeypatch):
    do(shop, ON, WEB)
    do(shop, "service rm web")
    do(shop, WEB)
    assert (ca.orders, shown(shop)) == (["a.test"], {"order0"})
    do(shop, "swarm update --acme-email=")
    assert (list(records_of(shop.view)), shown(shop)) == (["a.test"], {"order0"})
    monkeypatch.setattr(certificates, "KEEP_UNUSED", SECOND)
    do(shop, "service rm web")
    do(shop, create("other", ""))
    assert not shop.view.certificates()


def test_another_directory_gets_a_new_order_and_another_address_a_new_account(shop, ca):
    do(shop, ON, WEB)
    account = records_of(shop.view)[""]
    do(shop, "swarm update --acme-email new@example.com")
    assert records_of(shop.view)[""].thumbprint != account.thumbprint
    assert ca.orders == ["a.test"]
    do(shop, "swarm update --acme-directory https://other.test/", wait_s=10)
    assert shown(shop) == {"order1"}


def test_an_account_with_a_binding_is_replaced_only_with_that(shop: Shop):
    for name in ("one", "two"):
        (shop.folder / name).write_text(f"{name}:{'a' * 43}")
        shop.ok(f"secret create {name} {shop.folder}/{name}")
    do(shop, f"{ON} --acme-binding one", WEB)
    account = records_of(shop.view)[""]
    do(shop, "swarm update --acme-email new@example.com")
    now = records_of(shop.view)[""]
    assert (now.thumbprint, now.email, now.url) == (account.thumbprint, "new@example.com", "")
    do(shop, "swarm update --acme-binding two")
    assert records_of(shop.view)[""].thumbprint != account.thumbprint


def test_keys_are_in_snapshots_but_kept_apart_on_disk_and_destroyed_when_replaced(shop: Shop):
    def files_with(key: bytes) -> set[str]:
        disks = (machine.host.disk.files.items() for machine in shop.swarm.world.machines)
        return {name.split("-")[0] for disk in disks for name, one in disk if key in one.durable}

    do(shop, ON, WEB, wait_s=10)
    assert restore(snapshot(shop.view)).certificates() == shop.view.certificates()
    keys = [one.key for one in shop.view.certificates().values()]
    assert list(map(files_with, keys)) == [{"raft/keys"}] * 2
    do(shop, "swarm update --acme-directory https://other.test/", wait_s=10)
    assert list(map(files_with, keys)) == [set()] * 2


def test_the_secrets_of_the_settings_must_exist_and_stay(shop: Shop):
    assert "secret eab does not exist" in shop(f"{ON} --acme-binding eab").err
    (shop.folder / "eab").write_text("kid:" + "a" * 43)
    shop.ok(f"secret create eab {shop.folder}/eab")
    assert "secret eab has no certificate" in shop(f"{ON} --acme-ca eab").err
    shop.ok(f"{ON} --acme-binding eab")
    assert "is needed to order certificates" in shop("secret rm eab").err


def test_slow_validations_overlap_and_a_failed_one_names_the_silent_address(shop, ca):
    ca.validation_s = 10
    ca.silent["h0.test"] = "2001:db8::1"
    routes = ",".join(f"h{number}.test:80" for number in range(10))
    do(shop, ON, create("web", f"--replicas 0 --route {routes}"), wait_s=30)
    listed = shop.ok("route ls")
    assert listed.count("Simulated CA") == 9
    assert "no answer on port 80 of 2001:db8::1" in listed


def test_an_outage_counts_once_and_the_orders_that_it_interrupted_come_first(shop, ca, monkeypatch):
    async def fail(*_: object) -> None:
        raise AcmeError("the CA answers 503", is_down=True)

    hosts = [f"h{number}.test" for number in range(7)]
    routes = ",".join(f"{host}:80" for host in hosts)
    with monkeypatch.context() as patch:
        patch.setattr(ca, "finish", fail)
        do(shop, ON, create("web", f"--replicas 0 --route {routes}"))
    assert (records_of(shop.view)[""].failures, ca.orders) == (1, hosts[:5])
    shop.wait(25)
    assert ca.orders == hosts
    assert {host for host, _ in list(ca.issued.values())[5:]} == set(hosts[5:])


def test_a_bug_fails_its_order(shop: Shop, ca: SimAcme, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(ca, "finish", None)
    monkeypatch.setattr("swarmd.lib.tasks.log.disabled", True)
    do(shop, ON, create("web", "--route a.test:80"), wait_s=15)
    assert "internal error (TypeError)" in shop.ok("route ls")
