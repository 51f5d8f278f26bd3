"""Every deployment ends, with success or with its cause, and says so in few lines."""

import json
import re
import signal
from typing import Any

import pytest

from swarmd.api.writes.atomic import ABANDONED
from swarmd.deploy.revision import DeploymentClient
from swarmd.dispatcher.control import monitor
from swarmd.dispatcher.control.logins import login_for
from swarmd.dispatcher.images import _list_spared_specs
from swarmd.model.names import registry_of
from swarmd.model.spec import SECOND
from tests.unit.cli.conftest import Ran
from tests.unit.stacks.helpers.deployments import deploy, images
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

AFTER = {"migrate": {"condition": "service_completed_successfully"}}
SAFE = {"order": "start-first", "failure_action": "rollback"}
NOWHERE = {"placement": {"constraints": ["node.labels.x==y"]}}
TWICE = {"condition": "on-failure", "max_attempts": 1, "delay": "1s"}


def stack(web: str = "busybox:1", migrate: str = "script:1", **more: Any) -> dict[str, Any]:
    job = {"mode": "replicated-job", "restart_policy": TWICE}
    return {
        "db": {},
        "migrate": {"image": migrate, "deploy": job},
        "web": {
            "image": web,
            "depends_on": AFTER,
            "configs": ["page"],
            "deploy": {"replicas": 3, "update_config": SAFE},
        },
        **more,
    }


def last_lines(ran: Ran) -> dict[str, str]:
    """What each service's line said in the end."""
    return dict(line.split(maxsplit=1) for line in ran.out.splitlines() if line[:5] == "shop_")


@pytest.fixture
def running(shop: Shop) -> Shop:
    assert deploy(shop, stack()).code == 0
    return shop


def test_each_service_that_changes_has_a_line_and_the_others_share_one(running: Shop) -> None:
    ran = deploy(running, stack("busybox:2", "script:2"), "-m second")
    assert (ran.code, ran.err) == (0, "")
    assert "shop_web      waiting for shop_migrate to complete\n" in ran.out
    assert last_lines(ran).keys() == {"shop_migrate", "shop_web"}
    assert re.fullmatch(r"completed in \d s", last_lines(ran)["shop_migrate"])
    assert last_lines(ran)["shop_web"] == "3/3 running busybox:2"
    assert ran.out.endswith("\n1 service unchanged.  Revision 2 is deployed.\n")
    assert running.ok("stack history shop").split()[-3:] == ["busybox:2,", "script:2", "second"]
    again = deploy(running, stack("busybox:2", "script:2"))
    assert again == Ran(0, "3 services unchanged.  Nothing had to change.\n", "")


def test_a_failure_names_the_cause_the_log_what_runs_and_the_next_command(running: Shop) -> None:
    ran = deploy(running, stack("broken:2"), "--quiet")
    assert (ran.code, ran.out) == (1, "")
    assert re.fullmatch(
        r"shop_web      failed: (its|\d of \d) new tasks? exited with 1; "
        r"rolled back to busybox:1, 3/3 running\n"
        r"    web\.\d \| it is broken\n"
        r"2 services unchanged.  Revision 2 failed.  More: swarmd service explain shop_web\n",
        ran.err,
    )


def test_a_failed_migration_ends_the_deployment_when_it_has_given_up(running: Shop) -> None:
    began = running.swarm.loop.now
    ran = deploy(running, stack("busybox:2", "broken:2"))
    assert running.swarm.loop.now - began < 15
    assert ran.code == 1
    retry, output, failure, last_output, dependent, summary = ran.err.splitlines()
    assert re.match(r"shop_migrate: .*exited with 1.*Retrying .*60 s", retry)
    assert output == last_output == "    migrate.0 | it is broken"
    assert re.match(r"shop_migrate +failed: .*exited with 1, 2 times", failure)
    assert re.match(r"shop_web +failed: shop_migrate .*rolled back to busybox:1, 3/3", dependent)
    assert re.match(r"1 service unchanged.*Revision 2 failed", summary)
    assert summary.endswith("swarmd service explain shop_migrate")


def test_a_timeout_ends_the_wait_and_not_the_deployment(running: Shop) -> None:
    ran = deploy(running, stack("busybox:2", "busybox"), "--timeout 10s")
    assert (ran.code, last_lines(ran)["shop_migrate"]) == (1, "running")
    assert "Revision 2 goes on, but --timeout 10s has passed." in ran.err


@pytest.mark.parametrize("flags", ["--atomic", "--atomic --timeout 40s"])
def test_a_failed_atomic_deployment_rolls_back_the_whole_stack(running: Shop, flags: str) -> None:
    before = running.state()
    migrate = "busybox" if "timeout" in flags else "broken:2"
    changed = stack("busybox:2", migrate, db={"image": "busybox:2"}, new={"networks": ["back"]})
    ran = deploy(running, changed, flags, page="two")
    assert ran.code == 1
    assert "Taking the stack back to revision 1." in ran.err
    assert ran.err.endswith("Stack shop is back at revision 1.  More: swarmd history shop\n")
    assert ("timed out" if "timeout" in flags else "migrate.0 | it is broken") in ran.err
    assert images(running) == ["busybox:1"] * 3 + ["busybox:latest"]
    running.wait(20)
    assert running.state() == before
    assert running.history("Action")[-1] == "automatic rollback to 1"
    assert "Nothing had to change" in running.ok("stack rollback --no-resolve-image shop")


def test_an_interrupted_command_does_not_report_success(running: Shop) -> None:
    running.meanwhile = lambda: signal.raise_signal(signal.SIGINT)
    ran = deploy(running, stack("busybox:2"), "--atomic")
    assert ran.code == 130
    assert re.search(r"deployment goes on.*takes it back", ran.err)


def test_a_power_cut_does_not_use_up_the_timeout_of_an_atomic_deployment(running: Shop) -> None:
    running.ok(f"stack deploy --atomic --timeout 45s -d {running.write(stack('busybox:2'))}")
    world = running.swarm.world
    for machine in world.machines:
        world.kill(machine)
        running.swarm.loop.call_later(100, world.start, machine)
    running.wait(160)
    assert running.history("Outcome")[1] == "converged"


def test_an_atomic_first_deployment_that_fails_leaves_nothing(shop: Shop) -> None:
    before = shop.state()
    ran = deploy(shop, stack(migrate="broken"), "--atomic")
    assert "migrate.0 | it is broken" in ran.err
    assert "Stack shop was removed." in ran.err
    shop.wait(20)
    assert shop.state() == before


def test_a_successful_atomic_deployment_is_never_rolled_back(running: Shop) -> None:
    assert deploy(running, stack("busybox:2"), "--atomic").code == 0
    running.ok("service update -d --no-resolve-image --image broken shop_db")
    running.wait(15)
    assert running.specs()["shop_web"].image == "busybox:2"
    assert running.history("Outcome")[1] == "converged"


@pytest.mark.parametrize(
    ("outcome", "image", "final_outcome"),
    [("verifying", "busybox:1", "superseded"), ("converged", "busybox:2", "converged")],
)
def test_a_revision_is_shown_as_converged_once_the_next_failure_would_return_to_it(
    shop: Shop, outcome: str, image: str, final_outcome: str
) -> None:
    assert deploy(shop, {"web": {"image": "busybox:1"}}).code == 0
    shop.ok(f"stack deploy --atomic --detach {shop.write({'web': {'image': 'busybox:2'}})}")
    deadline = shop.swarm.loop.now + 30
    while shop.history("Outcome")[1] != outcome:
        assert shop.swarm.loop.now < deadline
        shop.wait(0.5)
    assert deploy(shop, {"web": {"image": "broken:3"}}, "--atomic").code == 1
    assert images(shop) == [image]
    assert shop.history("Outcome")[1] == final_outcome


def test_the_image_that_a_failure_would_return_to_is_spared(shop: Shop) -> None:
    """Each version of `web` proves itself, but the watch of `slow` keeps each deployment open."""
    assert deploy(shop, {"web": {"image": "busybox:1"}, "slow": {"image": "slow:1"}}).code == 0
    for version in (2, 3):
        slow = {"image": f"slow:{version}", "deploy": {"update_config": {"monitor": "10m"}}}
        file = shop.write({"web": {"image": f"busybox:{version}"}, "slow": slow})
        shop.ok(f"stack deploy --atomic --detach {file}")
        shop.wait(30)
    assert shop.history("Atomic")[-1] == {"State": "watched", "To": 1}
    assert "busybox:1" in {stored.spec.image for stored in _list_spared_specs(shop.view)}


def test_the_leader_rolls_back_without_the_client_and_after_an_election(running: Shop) -> None:
    before = running.state()
    changed = stack("busybox:2", "broken:2", db={"image": "busybox:2"})
    running.ok(f"stack deploy --atomic --detach {running.write(changed)}")
    running.swarm.world.kill(running.swarm.first)
    running.wait(45)
    assert running.state() == before


def test_a_client_killed_while_sending_leaves_no_partial_release(
    running: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = running.state()
    running.sends_parts = True
    monkeypatch.setattr(DeploymentClient, "_report", lambda *_: None)
    running.ok(f"stack deploy --atomic --detach {running.write(stack('busybox:2'))}")
    running.wait(ABANDONED / SECOND + 10)
    assert running.state() == before
    assert running.history("Outcome")[1] == "failed: its client did not send all changes"


def test_a_deployment_refused_half_way_is_rolled_back(running: Shop) -> None:
    running.sends_parts = True
    before = running.state()
    port = {"ports": ["80:80"]}
    assert deploy(running, stack(a=port, b=port), "--atomic").code == 1
    running.wait(10)
    assert running.state() == before


def test_an_atomic_rollback_does_not_return_to_a_release_that_never_worked(running: Shop) -> None:
    assert deploy(running, stack(db={"image": "broken:2"})).code == 1
    mended = stack("busybox:3", "busybox", db={"image": "busybox:3"})
    assert deploy(running, mended, "--atomic --timeout 30s").code == 1
    assert images(running) == ["busybox:1"] * 3 + ["busybox:3"]


def test_a_later_deployment_supersedes_an_atomic_one_and_inherits_its_rollback_target(
    running: Shop,
) -> None:
    before = running.state()
    first = stack("busybox:2", "busybox", db={"image": "busybox:2"})
    second = running.write(stack("busybox:3", "broken:3", db={"image": "busybox:2"}))
    (running.folder / "second.yml").write_text((running.folder / "shop.yml").read_text())

    def interfere() -> None:
        running.meanwhile = lambda: None
        running.wait(12)
        running.ok(f"stack deploy --atomic -d {second.replace('shop.yml', 'second.yml')}")

    running.meanwhile = interfere
    assert "Revision 2 was superseded" in deploy(running, first, "--atomic").err
    running.wait(15)
    assert running.state() == before


def test_a_saved_plan_can_be_applied_atomically(running: Shop) -> None:
    before = running.state()
    command = running.plan(stack("broken:2", db={"image": "busybox:2"}))
    assert running(command.replace("deploy", "deploy --atomic")).code == 1
    assert running.state() == before


def test_a_rollback_to_a_spec_that_never_worked_says_so_and_offers_the_last_good(
    running: Shop,
) -> None:
    for tag in (2, 3):
        running.ok(f"service update -d --no-resolve-image --image broken:{tag} shop_db")
        running.wait(10)
    ran = running("service rollback -d shop_db")
    (warning,) = ran.err.splitlines()
    assert re.search(r"shop_db has never worked.*busybox:latest", warning)
    assert warning.endswith("swarmd service rollback --last-good shop_db")
    running.ok("service rollback -d --last-good shop_db")
    assert running.specs()["shop_db"].image == "busybox:latest"


def test_an_atomic_rollback_gives_no_login_to_another_registry(shop: Shop) -> None:
    login = {"private.example": {"auth": "dTpw"}}
    (shop.folder / "config.json").write_text(json.dumps({"auths": login}))
    deploy(shop, {"web": {"image": "busybox:1"}})
    private = {"image": "private.example/app:2", "deploy": NOWHERE}
    assert deploy(shop, {"web": private}, "--with-registry-auth --timeout 10s").code == 1
    ran = deploy(shop, {"web": {"image": "broken:3"}}, "--atomic")
    assert "shop_web gets its last good version instead" in ran.err
    assert shop.specs()["shop_web"].image == "busybox:1"
    assert login_for(shop.view, shop.view.service_named("shop_web"), registry_of("busybox")) == ""


@pytest.mark.parametrize("web", ["busybox:2", "busybox:3"])
def test_an_atomic_rollback_keeps_a_release_that_had_no_replica(shop: Shop, web: str) -> None:
    def off(image: str) -> dict[str, Any]:
        return {"image": image, "deploy": {"replicas": 0}}

    deploy(shop, {"web": {"image": "busybox:1"}, "db": {}})
    assert deploy(shop, {"web": off("busybox:2"), "db": {}}).code == 0
    before = shop.state()
    assert deploy(shop, {"web": off(web), "db": {"image": "broken:3"}}, "--atomic").code == 1
    assert shop.state() == before


def test_an_atomic_rollback_leaves_a_service_that_its_deployment_did_not_change(shop: Shop) -> None:
    deploy(shop, {"web": {"image": "busybox:1"}, "db": {}})
    waiting = {"image": "busybox:2", "deploy": NOWHERE}
    deploy(shop, {"web": waiting, "db": {}}, "--timeout 10s")
    deploy(shop, {"web": waiting, "db": {"image": "broken:3"}}, "--atomic --timeout 30s")
    assert [spec.image for spec in shop.specs().values()] == ["busybox:latest", "busybox:2"]


def test_removing_an_old_config_does_not_end_the_watch_and_removing_the_stack_does(
    shop: Shop,
) -> None:
    shop.ok(f"stack deploy --detach=false {shop.write({'web': {'configs': ['old']}}, old='x')}")
    deploy(shop, {"web": {}})
    broken = f"stack deploy --atomic -d {shop.write({'web': {'image': 'broken:3'}})}"
    shop.ok(broken)
    shop.ok("config rm shop_old")
    shop.wait(30)
    assert shop.specs()["shop_web"].image == "busybox:latest"
    shop.ok(broken)
    shop.ok("stack rm shop")
    shop.wait(30)
    assert not shop.specs()


def on_port(port: str, image: str = "busybox:1") -> dict[str, Any]:
    return {"web": {"image": image, "ports": [port], "deploy": {"update_config": SAFE}}}


def test_an_automatic_rollback_does_not_bring_back_what_a_user_rolled_back(shop: Shop) -> None:
    for port in ("127.0.0.1:80:80", "0.0.0.0:80:80"):
        deploy(shop, on_port(port))
    shop.ok("service rollback shop_web")
    assert "rolled back" in deploy(shop, on_port("127.0.0.1:80:80", "broken:2")).err
    assert shop.specs()["shop_web"].labels["swarmd.publish-on"] == "127.0.0.1:80"


@pytest.mark.parametrize("flags", ["", "--atomic"])
def test_an_automatic_rollback_opens_no_port(shop: Shop, flags: str) -> None:
    deploy(shop, on_port("80:80"))
    assert deploy(shop, on_port("127.0.0.1:80:80", "broken:2"), flags).code == 1
    spec = shop.specs()["shop_web"]
    assert (spec.image, spec.labels["swarmd.publish-on"]) == ("busybox:1", "127.0.0.1:80")


@pytest.mark.parametrize(
    "command",
    ["service rollback shop_web", "service rollback --last-good shop_web", "stack rollback shop 1"],
)
def test_a_users_rollback_opens_no_port(shop: Shop, command: str) -> None:
    deploy(shop, {"web": {"ports": ["80:80"]}})
    deploy(shop, {"web": {"ports": ["127.0.0.1:80:80"], "image": "broken:2"}})
    ran = shop(command)
    assert "answers only on 127.0.0.1" in ran.err + ran.out
    assert shop.specs()["shop_web"].labels["swarmd.publish-on"] == "127.0.0.1:80"


def test_task_output_reaches_the_terminal_as_plain_text(
    running: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(monitor, "ending", lambda _: "failed (\x1b]0;x\x07\n::error::x)")
    err = deploy(running, stack("broken:2"), "--atomic").err
    assert "::error::" in err
    assert not re.search(r"(?m)\x1b|^::error", err)


def test_scaling_up_beside_a_paused_update_succeeds_and_says_that_it_stays(shop: Shop) -> None:
    for image in ("busybox:1", "broken:2"):
        deploy(shop, {"web": {"image": image, "deploy": {"replicas": 2}}})
    ran = shop("service scale shop_web=3")
    assert (ran.code, ran.err) == (0, "its update stays paused: swarmd service explain shop_web\n")
