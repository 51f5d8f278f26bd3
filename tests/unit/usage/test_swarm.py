"""What the proxies and engines of a simulated swarm count reaches a service's usage."""

from pathlib import Path

import pytest

from swarmd.sim.workloads.client import answer
from tests.unit.routes.helpers.swarm import proxies
from tests.unit.stacks.helpers.deployments import deploy
from tests.unit.stacks.simulated import simulated


@pytest.mark.slow
def test_each_answer_and_kill_is_counted_once(tmp_path: Path) -> None:
    web = {"image": "busybox:1", "deploy": {"replicas": 3, "labels": {"swarmd.route": "a.test:80"}}}
    with simulated(1, tmp_path) as shop:
        assert deploy(shop, {"web": web}).code == 0
        shop.wait(15)
        loop = shop.swarm.loop
        engine = shop.swarm.third.engine
        for proxy in proxies(shop):
            loop.call_soon(proxy.request, "a.test", lambda _: 200)
            loop.call_soon(proxy.request, "a.test", lambda _: 500)
        engine.missed_events = 0
        loop.call_soon(engine.tell, *engine.containers.values(), "oom")
        shop.wait(15)
        collector = shop.swarm.second.daemon.node.collector
        view = shop.view
        work = collector.series(view, view.service_named("shop_web").id)
        series, _ = loop.run_until_complete(answer(shop.swarm.second, work))
    assert (sum(series.answers), sum(series.errors), sum(series.oom_kills)) == (6, 3, 1)
    assert sum(map(sum, series.answer_times)) == 3
