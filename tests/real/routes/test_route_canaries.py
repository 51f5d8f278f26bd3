"""A route shares its requests between old tasks and canaries, and the leader judges them by it."""

from collections import Counter
from pathlib import Path

import pytest

from tests.real.routed import swarmd
from tests.real.routes.helpers.route_canaries import PREVIEW, URL, started, status, update, versions
from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

OPTIONS = (
    "--route=shop.test:8000",
    "--route-cookie=task",
    "--ready=http://:8000/",
    "--update-monitor=1ms",
    "--update-order=start-first",
    "--rollback-monitor=1ms",
    "--canary=0%",
    "--canary-header=X-Canary",
    "--canary-preview=next.test",
)


def lot(number: int) -> tuple[str, str]:
    return "-b", f"swarmd-canary={number}"


def proxy_of(swarm: RealSwarm) -> str:
    listening = swarm.lab.run(swarm.host(1), ["ss", "-Htlnp", "sport = :443"])
    return listening.partition("pid=")[2].partition(",")[0]


def test_a_client_gets_its_version_by_preview_header_and_cookie(swarm: RealSwarm, tmp_path: Path):
    client = started(swarm, tmp_path, *OPTIONS)
    proxy = proxy_of(swarm)
    assert client.ask(PREVIEW)[0] == 503
    assert "swarmd-canary" not in client.ask(URL, "-i")[1]

    update(swarm, "--env-add=VERSION=2")
    client.awaits(200, PREVIEW)
    assert client.told(PREVIEW)["version"] == "2"
    assert versions(client, 20) == {"1": 20}
    assert versions(client, 5, "-H", "X-Canary: always") == {"2": 5}

    def share(percent: int) -> None:
        update(swarm, f"--canary={percent}%")
        for node in swarm.numbers:
            swarm.eventually(
                f"node {node} has the share",
                lambda node=node: client.told(URL, *lot(percent - 1), node=node)["version"] == "2",
            )

    share(30)
    assert 20 < versions(client, 200)["2"] < 100
    assert versions(client, 5, *lot(29), "-H", "X-Canary: never") == {"1": 5}
    assert "set-cookie: swarmd-canary=" in client.ask(URL, "-i", "-b", "swarmd-canary=x")[1]
    jar = ("-b", str(tmp_path / "jar"), "-c", str(tmp_path / "jar"))
    assert len(sum((versions(client, 10, *jar, node=n) for n in swarm.numbers), Counter())) == 1
    old = client.ask(URL, "-i", *lot(45))[1].partition("set-cookie: ")[2].partition(";")[0]
    assert old.startswith("task=")
    share(60)
    moved = [client.told(URL, "-b", f"swarmd-canary={n}; {old}")["version"] for n in (29, 45, 60)]
    assert moved == ["2", "2", "1"]

    swarmd(swarm, "service", "promote", "-d", "web")
    swarm.eventually("all get it", lambda: versions(client, 10, "-b", old) == {"2": 10})
    assert versions(client, 5, *lot(1)) == {"2": 5}
    assert proxy_of(swarm) == proxy


def test_bad_canaries_are_taken_back_and_a_good_one_is_promoted(swarm: RealSwarm, tmp_path: Path):
    options = [one for one in OPTIONS if not one.startswith(("--ready", "--canary="))]
    client = started(swarm, tmp_path, *options, "--canary=50%", "--canary-verdict=5s")

    def ends(state: str) -> str:
        def has_ended() -> bool:
            for node in swarm.numbers:
                versions(client, 12, node=node)
            return status(swarm).get("State") == state

        swarm.eventually(f"the update is {state}", has_ended)
        return " ".join(swarmd(swarm, "service", "explain", "web").split())

    for fault, grounds in (
        ("STATUS=500", "failed more often"),
        ("STATUS=404", "answered"),
        ("PORT=8001", "failed more often"),
        ("DELAY=0.25", "answered more slowly"),
    ):
        update(swarm, "--env-add=VERSION=2", f"--env-add={fault}")
        assert f"because the canaries {grounds}" in ends("rollback_completed")
        swarm.eventually("the old version is back", lambda: versions(client, 5, *lot(1))["1"] == 5)

    def is_rolled_back() -> bool:
        client.ask(f"{URL}[1-36]", "--http2")
        return status(swarm).get("State") == "rollback_completed"

    update(swarm, "--env-add=DROP=1")
    swarm.eventually("the canary drops a request", lambda: client.ask(URL, *lot(1))[0] == 502)
    swarm.eventually("the update is rolled back", is_rolled_back)

    update(swarm, "--env-add=VERSION=3")
    swarm.eventually("the trial has begun", lambda: "Trial" in status(swarm))
    swarm.daemons[3].end()
    swarm.start(3)
    assert "did as well as the old tasks" in ends("completed")
    swarm.eventually("all get it", lambda: versions(client, 5, *lot(99))["3"] == 5)
