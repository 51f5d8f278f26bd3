"""A simulated manager for a browser, with figures that a test can choose."""

import asyncio
import json
import time
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

from swarmd.api import respond
from swarmd.api.message import Request, Response
from swarmd.model.usage import POINTS, STEP_S, Current
from tests.unit.api.fake_cluster import request, service
from tests.unit.console.parts import Daemon

GIB = 1 << 30
USED = Current(cores=1, memory_bytes=GIB, disk_bytes=30 * GIB, disk_total_bytes=40 * GIB)
DAY = {
    "StepSeconds": STEP_S,
    "Cores": [3, *[0.5] * (POINTS - 1)],
    "MemoryBytes": [GIB] * POINTS,
    "Connections": [7] * POINTS,
    "Missing": [],
}


class Simulated(Daemon):
    """A manager with 4 cores and 8 GiB.  It has a thread, because the browser's calls block."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.loop = asyncio.new_event_loop()
        self.has_leader = asyncio.Event()
        self.has_leader.set()
        self.cluster.now = time.time_ns()

    def run(self, work: Awaitable[Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(work, self.loop).result()

    def create(self, name: str, replicas: int, gib: int = 0, **template: object) -> None:
        spec = service(name, replicas)
        spec["TaskTemplate"] |= {"Resources": {"Reservations": {"MemoryBytes": gib * GIB}}}
        spec["TaskTemplate"] |= template
        self.run(self.api.create(spec))
        self.run(self.cluster.settle())

    def add(self, kind: str, name: str, **spec: str) -> str:
        """Create a network, secret or config, and return its id."""
        answer = self.run(self._answer(f"{kind}_create", request(body={"Name": name, **spec})))
        assert answer.status == 201, answer
        return json.loads(answer.body)["Id" if kind == "network" else "ID"]

    async def _answer(self, name: str, request: Request) -> Response:
        await self.has_leader.wait()
        if name == "usage":
            nodes = dict.fromkeys(self.cluster.view().nodes(), USED)
            return respond.json({"Nodes": nodes, "Missing": []})
        if name == "service_usage":
            return respond.json(DAY)
        return await super()._answer(name, request)
