"""In an update, only a service's last task stops without a delay, and only without clients."""

import asyncio

import pytest

from swarmd.config import AgentConfig
from swarmd.dataplane.loop import SILENT_S
from swarmd.dataplane.withdrawals import Withdrawals
from swarmd.model.settings import AUTOSCALE, MAX, MIN
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.fakes.task_probes import SimTaskProbes
from tests.unit.stacks.helpers.bad_up import deploy

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("settings", "is_idle", "waits"),
    [
        ({}, True, False),
        ({}, False, True),
        ({"replicas": 2}, True, True),
        ({"labels": {AUTOSCALE: "connections=10", MIN: "0", MAX: "1"}}, True, True),
        ({"update_config": {"order": "start-first"}}, True, True),
    ],
)
def test_the_time_from_withdrawal_to_signal(shop, monkeypatch, settings, is_idle, waits):
    withdrawn_at = {}
    signalled_at = {}
    announce = Withdrawals.announce
    kill = SimEngine.kill_container

    def record_withdrawal(self, task_ids, plane):
        for task_id in task_ids:
            withdrawn_at.setdefault(task_id, asyncio.get_running_loop().time())
        announce(self, task_ids, plane)

    async def record_signal(self, container_id, signal):
        signalled_at.setdefault(container_id, asyncio.get_running_loop().time())
        await kill(self, container_id, signal)

    web = {"ports": ["8080:8000"], "deploy": settings}
    deploy(shop, web=web)
    monkeypatch.setattr(SimTaskProbes, "is_idle", lambda *_: asyncio.sleep(0, is_idle))
    monkeypatch.setattr(Withdrawals, "announce", record_withdrawal)
    monkeypatch.setattr(SimEngine, "kill_container", record_signal)
    deploy(shop, web={**web, "image": "app:2"})
    assert len(signalled_at) == settings.get("replicas", 1)
    for start, end in zip(withdrawn_at.values(), signalled_at.values(), strict=True):
        if waits:
            assert end - start > AgentConfig().signal_delay_s - 0.05
        else:
            assert end - start < SILENT_S
