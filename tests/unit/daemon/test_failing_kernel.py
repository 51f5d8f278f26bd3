"""A node's kernel lacks a module of nftables, or a loop crashes, on simulated ports."""

import pytest

from swarmd.api.proxy.info import SwarmInfo
from swarmd.daemon.metrics_server import _Exporter
from swarmd.health.doctor import checks
from swarmd.health.doctor.facts import HostFacts
from swarmd.health.doctor.host_findings import findings
from swarmd.sim.fakes.kernel import SimKernel
from tests.unit.daemon.swarm import WITHIN_S, Swarm

pytestmark = pytest.mark.slow

REFUSAL = "nft: Could not process rule: No such file or directory"


def test_info_warns_for_as_long_as_the_kernel_refuses_the_rules(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def refuse(*_arguments: object, **_options: object) -> None:
        raise OSError(REFUSAL)

    def warnings() -> str:
        assert swarm.first.daemon is not None
        return str(SwarmInfo(swarm.first.daemon).section().get("Warnings"))

    async def story() -> None:
        await swarm.found()
        warning = f"WARNING: published ports could not be updated: {REFUSAL}"
        assert await swarm.world.until(lambda: warning in warnings(), WITHIN_S)
        monkeypatch.undo()
        assert await swarm.world.until(lambda: "WARNING" not in warnings(), WITHIN_S)

    monkeypatch.setattr(SimKernel, "nft", refuse)
    swarm = Swarm()
    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()


def test_a_loop_that_keeps_crashing_shows_in_info_the_doctor_and_the_metrics(monkeypatch):
    async def crash(*_):
        raise ValueError("JSON is malformed")

    async def collect_facts(*_):
        return HostFacts()

    def warnings() -> str:
        return str(SwarmInfo(swarm.first.daemon).section().get("Warnings"))

    async def story() -> None:
        await swarm.found()
        daemon = swarm.first.daemon
        words = '"overlay" loop keeps crashing'
        assert await swarm.world.until(lambda: words in warnings(), WITHIN_S)
        examined = await daemon.node.checker.examine(())
        assert [one.severity for one in findings(examined.host) if words in one.text] == ["problem"]
        metrics = {metric.name: metric.samples for metric in _Exporter(daemon).collect()}
        (crashes,) = metrics["swarmd_loop_crashes"]
        assert crashes.labels == {"loop": "overlay"}
        assert crashes.value >= 3
        assert metrics["swarmd_crashing_loops"][0].value == 1
        assert metrics["swarmd_network_warnings"][0].value == 0
        monkeypatch.undo()
        assert await swarm.world.until(lambda: "WARNING" not in warnings(), 620)

    monkeypatch.setattr(SimKernel, "list_neighbours", crash)
    monkeypatch.setattr(checks, "collect_facts", collect_facts)
    swarm = Swarm()
    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()
