"""A route shares its requests between old tasks and canaries, and the leader judges them by it."""

import json
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from tests.real.routed import Client, create, swarmd
from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

URL = "https://shop.test/"
PREVIEW = "https://next.test/"
PUBLISHED = "http://shop.test:8080/"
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
RELEASE_OPTIONS = (
    "--route=shop.test:8000",
    "--publish=8080:8000",
    "--answer-check=enforce",
    "--update-order=start-first",
    "--update-failure-action=rollback",
    "--rollback-monitor=1ms",
)


def started(swarm: RealSwarm, folder: Path, *options: str) -> Client:
    create(swarm, "web", "--env=VERSION=1", *options)
    swarm.settled("web", 1)
    client = Client(swarm, folder / "ca.pem")
    client.ca.write_text(swarmd(swarm, "route", "ca"))
    client.awaits(200, URL)
    return client


def versions(client: Client, count: int, *options: str, node: int = 1) -> Counter[str]:
    """Of the answers to many requests; fails if one has no task's answer."""
    body = client.ask(f"{URL}[1-{count}]", *options, node=node)[1]
    parts = body.split('{"name"')[1:]
    assert len(parts) == count, body
    return Counter(json.loads('{"name"' + one.rpartition("}")[0] + "}")["version"] for one in parts)


def status(swarm: RealSwarm) -> dict[str, Any]:
    (service,) = swarm.get(1, "/services")
    return dict(service.get("UpdateStatus") or {})


def update(swarm: RealSwarm, *options: str) -> None:
    swarmd(swarm, "service", "update", "-d", *options, "web")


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
        ("DELAY=0.25", "answered more slowly"),
    ):
        update(swarm, "--env-add=VERSION=2", f"--env-add={fault}")
        assert f"because the canaries {grounds}" in ends("rollback_completed")
        swarm.eventually("the old version is back", lambda: versions(client, 5, *lot(1))["1"] == 5)

    update(swarm, "--env-add=VERSION=3")
    swarm.eventually("the trial has begun", lambda: "Trial" in status(swarm))
    swarm.daemons[3].end()
    swarm.start(3)
    assert "did as well as the old tasks" in ends("completed")
    swarm.eventually("all get it", lambda: versions(client, 5, *lot(99))["3"] == 5)


def test_a_release_changes_its_port_and_the_next_fails_its_requests(
    swarm: RealSwarm, tmp_path: Path
):
    """Each task is reached at its version's port, and an ordinary update is judged by its answers."""
    client = started(swarm, tmp_path, *RELEASE_OPTIONS)
    moved = ("--route=shop.test:9000", "--publish-rm=8000", "--publish-add=8080:9000")
    update(swarm, "--env-add=VERSION=2", "--env-add=PORT=9000", "--canary=50%", *moved)
    swarm.eventually("the canary waits", lambda: status(swarm).get("State") == "paused")
    swarm.eventually("both versions answer", lambda: len(versions(client, 30)) == 2)
    body = client.ask(f"{PUBLISHED}[1-120]", "-HConnection: close")[1]
    counts = [body.count(f'"version": "{version}"') for version in "12"]
    assert (sum(counts), all(counts)) == (120, True)

    def has_reached(state: str) -> bool:
        client.ask(f"{URL}[1-10]")
        return status(swarm).get("State") == state

    swarmd(swarm, "service", "promote", "-d", "web")
    swarm.eventually("it is promoted", lambda: has_reached("completed"))
    assert versions(client, 20) == {"2": 20}

    update(swarm, "--label-rm=swarmd.canary", "--env-add=DROP=1")
    # It gets a minute to warm up.
    swarm.eventually("it is rolled back", lambda: has_reached("rollback_completed"), longest_s=120)
    assert "its new tasks failed" in " ".join(swarmd(swarm, "service", "explain", "web").split())
    client.awaits(200, URL)
