"""The helpers of `test_route_canaries` that other tests use too."""

import json
from collections import Counter
from pathlib import Path
from typing import Any

from tests.real.routed import Client, create, swarmd
from tests.real.swarm import RealSwarm

URL = "https://shop.test/"
PREVIEW = "https://next.test/"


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
