"""Commands on a single service end by the leader's verdict."""

import pytest
from msgspec.structs import replace

from swarmd.stacks.progress import Judge, State
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

CREATE = "service create --no-resolve-image --name web"
BREAK = "service update --no-resolve-image --image broken:1 web"


def test_each_outcome_of_an_update_has_its_status_and_words(shop: Shop) -> None:
    for command, code, words in [
        (f"{CREATE} --replicas 2 busybox", 0, "2 out of 2 tasks"),
        ("service scale web=0", 0, "0 out of 0 tasks"),
        ("service scale web=1", 0, "converged"),
        ("service update --force web", 0, "converged"),
        (f"{BREAK} --update-failure-action rollback", 1, "failed and was rolled back"),
        (BREAK, 1, "service update paused"),
        ("service rollback web", 0, "rollback completed"),
        (
            f"{BREAK} --update-failure-action continue --restart-condition none",
            1,
            "allows no other",
        ),
    ]:
        ran = shop(command)
        assert (ran.code, words in ran.out + ran.err) == (code, True), f"{command}: {ran}"


def test_the_leader_overrules_running_tasks(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    shop.ok(f"{CREATE} busybox")
    assert shop.view.current(shop.view.service_named("web")).is_untried, "it waits for no proof"
    judge = Judge.of
    monkeypatch.setattr(
        Judge, "of", lambda *args: replace(judge(*args), state=State.FAILED, cause="bad")
    )
    ran = shop("service update --label-add a=b web")
    assert ran.code == 1
    (line,) = ran.err.splitlines()
    assert line.startswith("web failed: bad")
    assert line.endswith("swarmd service ps web")


def test_a_pause_by_another_user_ends_the_wait(shop: Shop) -> None:
    shop.ok(f"{CREATE} busybox")
    shop.meanwhile = lambda: shop("service pause web")
    ran = shop("service update --force web")
    assert (ran.code, "service update paused" in ran.err) == (1, True), ran


@pytest.mark.parametrize("mode", ["replicated", "global"])
def test_a_service_may_wait_long_for_its_node(shop: Shop, mode: str) -> None:
    steps = [lambda: shop.wait(8), lambda: shop.ok("node update --label-add gpu=yes h1")]
    shop.meanwhile = lambda: steps and steps.pop(0)()
    flags = f"--mode {mode} --progress-deadline 5s --constraint node.labels.gpu==yes"
    assert "1 out of 1 tasks" in shop.ok(f"{CREATE} {flags} busybox")
