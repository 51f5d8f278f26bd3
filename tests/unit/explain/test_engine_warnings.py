"""The engine's warnings about a container reach the user."""

import pytest

from swarmd.agent.actions import Created, Start
from swarmd.agent.masking import has_text, mask_outcome
from tests.unit.stacks.simulated import simulated

DISCARDED = "Limitation discarded."
CREATE = "service create --detach --no-resolve-image --name web --constraint node.hostname==h3"


def test_a_warning_quotes_no_secret() -> None:
    created = Created(container_id="c1", warnings=("hunter22 is ignored",))
    assert has_text(Start(container_id="c1"), created)
    assert mask_outcome(created, [b"hunter22"]).warnings == ("(hidden) is ignored",)


@pytest.mark.slow
def test_a_warning_is_shown_once_for_as_long_as_a_current_task_has_it(tmp_path) -> None:
    with simulated(1, tmp_path) as shop:
        third = shop.swarm.third
        third.engine.warnings = (DISCARDED,)
        shop.ok(f"{CREATE} --replicas 2 busybox")
        shop.wait(5)
        shop.ok("service update --detach --force web")
        shop.wait(25)
        shop.swarm.world.kill(third)
        shop.revive(third)
        shop.wait(15)
        listed = shop("service ps web")
        assert listed.err.splitlines()[1:] == [
            "Warnings of the engine:",
            f"  web.1, web.2: {DISCARDED}",
        ]
        assert shop.ok("service explain web").count(f"on h3: {DISCARDED}") == 1
        assert not shop("service ps --quiet web").err

        third.engine.warnings = ()
        shop.ok("service update --detach --force web")
        shop.wait(25)
        assert DISCARDED not in shop("service ps web").err + shop.ok("service explain web")
