"""An ordinary update is judged by its answers, and each task is reached at its version's port."""

from pathlib import Path

import pytest

from tests.real.routed import swarmd
from tests.real.routes.helpers.route_canaries import URL, started, status, update, versions
from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

PUBLISHED = "http://shop.test:8080/"
OPTIONS = (
    "--route=shop.test:8000",
    "--publish=8080:8000",
    "--answer-check=enforce",
    "--update-order=start-first",
    "--update-failure-action=rollback",
    "--rollback-monitor=1ms",
)


def test_a_release_changes_its_port_and_the_next_fails_its_requests(
    swarm: RealSwarm, tmp_path: Path
):
    client = started(swarm, tmp_path, *OPTIONS)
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
