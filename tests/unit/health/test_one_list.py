"""`status`, `doctor` and the metrics agree, on a simulated swarm of three managers."""

import json

import pytest

from swarmd.api.extensions.doctor import Doctor
from swarmd.daemon.metrics_server import _Exporter
from swarmd.errors import NoLeaderError
from swarmd.health.doctor import checks
from swarmd.health.doctor.facts import HostFacts
from swarmd.health.problem import DAY, MINUTE
from swarmd.model.spec import SECOND
from swarmd.sim.fakes.crypto import SimCrypto
from tests.unit.health.helpers.find import CREATE, found, listed, only
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

PROBED = "--ready tcp://:5432"
DEAF = "service update -d --no-resolve-image --image deaf"


@pytest.fixture
def doctor(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> Doctor:
    """Lets the follower answer `swarmd doctor`.  All hosts are sound."""

    async def collect_facts(engine, *_):
        return HostFacts(engine=await engine.info())

    daemon = shop.swarm.second.daemon
    handlers = daemon.nouns.handlers()
    doctor = Doctor(daemon, SimCrypto(bytes), handlers["problem_list"])
    monkeypatch.setattr(checks, "collect_facts", collect_facts)
    monkeypatch.setattr(daemon.nouns, "handlers", lambda: {**handlers, **doctor.handlers()})
    return doctor


def examine(shop: Shop) -> list[str]:
    """The doctor's lines, which must be the problems of `status`, with the same exit status."""
    status = shop("status --json")
    report = shop("doctor --json")
    findings = json.loads(report.out)["Findings"]
    assert sorted(finding.get("Key", finding["Text"]) for finding in findings) == sorted(
        problem["Key"] for problem in json.loads(status.out)
    )
    assert report.code == status.code
    return [f"{finding['Severity']}: {finding['Text']}" for finding in findings]


def titles(shop: Shop, later: int) -> list[str]:
    return [problem.title for problem in found(shop, later).problems.values()]


def test_the_doctor_prints_the_list_and_ends_like_status(shop: Shop, doctor: Doctor) -> None:
    assert examine(shop) == []
    assert "not checked" not in shop.ok("doctor")
    shop.ok(f"{CREATE} web --restart-delay 1s broken")
    for _ in range(3):
        shop.swarm.third.daemon.crashes.record("mesh", KeyError(), shop.swarm.loop.time())
    shop.wait(20)
    loop, crashes = examine(shop)
    assert loop.startswith("problem: a part of swarmd keeps crashing on h3: ")
    assert crashes.startswith("problem: web crashes again and again: web.1 on h")
    assert "services were not checked: run `swarmd status`" in shop.ok("doctor --local")

    shop.ok("service rm web")
    shop.swarm.world.kill(shop.swarm.third, power=True)
    shop.wait(8)
    down, _ = examine(shop)
    assert down.startswith("problem: h3 is down. Start the host")
    assert "`swarmd node rm --force " in down
    shop.ok("node update --availability drain h3")
    assert examine(shop)[0].startswith("warning: h3 is down")

    async def fail(_request):
        raise NoLeaderError

    doctor._list_problems = fail
    ran = shop("doctor")
    assert (ran.code, "cannot be listed" in ran.out, "h3 is down" in ran.out) == (1, True, True)


@pytest.mark.usefixtures("doctor")
def test_a_probe_and_the_list_share_a_key_whatever_their_words(shop: Shop) -> None:
    shop.swarm.third.host.proxy.is_missing = True
    shop.swarm.first.host.clock.set_wall(300)
    shop.deploy({"web": {"deploy": {"labels": {"swarmd.route": "shop.test:80"}}}})
    shop.wait(20)
    assert [line.split(": ")[1] for line in examine(shop)] == [
        "the proxy of h3 fails",
        "the routes of shop have no working proxy on h3.",
        "the clock of h1 is 5m0s ahead of the swarm's time",
    ]


@pytest.mark.usefixtures("doctor")
def test_an_expired_certificate_is_named_and_the_network_is_not_blamed(shop: Shop) -> None:
    world = shop.swarm.world
    third = shop.swarm.third
    world.kill(third, power=True)
    shop.wait(8)
    assert titles(shop, 0)[0] == "h3 is down"
    assert titles(shop, 100 * DAY)[0] == "h3 is down, and its certificate has expired"
    third.host.clock.jump(100 * 86_400)
    shop.revive(third)
    shop.wait(15)
    assert "4789/udp" in str(shop.swarm.second.daemon.node.planes.warnings)
    with pytest.MonkeyPatch.context() as patch:
        later = shop.swarm.second.daemon.now() + 100 * DAY
        patch.setattr(shop.swarm.second.daemon, "now", lambda: later)
        down, _ = examine(shop)
    assert down.startswith("problem: h3 is down: its certificate has expired")


def test_the_metric_of_the_alerts_waits_for_the_grace_time(shop: Shop) -> None:
    async def scrape() -> list[tuple[str, str]]:
        await exporter.find_problems()
        (metric,) = (m for m in exporter.collect() if m.name == "swarmd_lasting_problems")
        return [(sample.labels["kind"], sample.labels["hostname"]) for sample in metric.samples]

    exporter = _Exporter(shop.swarm.first.daemon)
    shop.swarm.world.kill(shop.swarm.third, power=True)
    shop.wait(5)
    assert shop.swarm.loop.run_until_complete(scrape()) == []
    shop.wait(31)
    assert shop.swarm.loop.run_until_complete(scrape()) == [("node", "h3"), ("managers", "")]


def test_a_server_that_has_exited_with_0_is_a_problem_and_finished_work_is_none(shop: Shop) -> None:
    shop.ok(f"{CREATE} db --restart-condition on-failure busybox")
    shop.ok(f"{CREATE} web --restart-condition none -p 81:80 busybox")
    shop.ok(f"{CREATE} batch --restart-condition none busybox")
    shop.ok(f"{CREATE} migrate --restart-condition on-failure busybox migrate")
    shop.wait(12)
    for machine in shop.swarm.world.machines:
        for container_id in machine.engine.containers:
            shop.swarm.loop.call_soon(machine.engine.exited, container_id, 0)
    shop.wait(3)
    assert listed(shop) == [f"critical: {name} has 0 of 1 replicas" for name in ("db", "web")]
    shop.ok("service rm web")
    shop.ok(f"service update -d --label-add {only(shop)['Cause'].split()[-1]} db")
    shop.wait(2)
    assert listed(shop) == []


def test_a_release_that_never_gets_ready_is_a_problem(shop: Shop) -> None:
    flags = {"alone": "", "beside": "--update-order start-first", "canary": "--canary 10%"}
    for name, more in flags.items():
        shop.ok(f"{CREATE} {name} {PROBED} {more} busybox")
    shop.wait(12)
    for name in flags:
        shop.ok(f"{DEAF} {name}")
    shop.wait(15)
    assert listed(shop) == []
    assert titles(shop, 40 * SECOND) == titles(shop, 9 * MINUTE) == ["alone has 0 of 1 replicas"]
    incidents = [p for p in found(shop, 10 * MINUTE).problems.values() if not p.follows]
    assert [p.title for p in incidents] == [f"the update of {name} is stuck" for name in flags]
    assert all("connection refused" in problem.cause for problem in incidents)
