"""Ordinary updates in a simulated swarm, judged by what their tasks answer."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from swarmd.dispatcher.control.versions import last_good
from swarmd.model.deployment.rollout import ANSWER_CHECK
from swarmd.model.service import CheckState
from tests.unit.health.notify.helpers.loop import add, got
from tests.unit.routes.helpers.swarm import do, proxies
from tests.unit.stacks.helpers.bad_up import list_tags, run
from tests.unit.stacks.helpers.deployments import deploy
from tests.unit.stacks.simulated import Shop, simulated

pytestmark = pytest.mark.slow

OLD = "app:1"
NEW = "app:2"
BAD = "app:bad"
LOCKED = "app:locked"
FAULT = "its new tasks failed"
UPDATE = "service update --no-resolve-image"


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with simulated(1, tmp_path) as made:
        deadline = made.swarm.loop.now + 240

        def check_time() -> None:
            service = made.view.service_named("shop_web")
            state = made.view.current(service).answers, service.update_status
            assert made.swarm.loop.now < deadline, f"a command hangs: {state}"
            assert not made.swarm.world.violations

        made.meanwhile = check_time
        send_requests(made)
        yield made


def get_status(image: str) -> int:
    if image.startswith(LOCKED):
        return 401
    return 500 if image.startswith(BAD) else 200


def send_requests(shop: Shop) -> None:
    """Each node gets one a second.  They fail at a bad image, and while a database is down."""
    view = shop.view
    database = view.service_named("shop_db")
    is_down = database and not any(task.is_running for task in view.tasks_of(database.id).values())
    statuses = {
        address: 500 if is_down else get_status(view.spec_of(task).image)
        for task in view.tasks()
        if task.is_running
        for attachment in task.attachments
        for address in attachment.addresses
    }
    for proxy in proxies(shop):
        proxy.request("shop.test", statuses.get)
    shop.swarm.loop.call_later(1, send_requests, shop)


def web(image: str, mode: str = "", replicas: int = 1, **config: str) -> dict[str, Any]:
    labels = {"swarmd.route": "shop.test:80"} | ({ANSWER_CHECK: mode} if mode else {})
    keys = {"replicas": replicas, "labels": labels} | ({"update_config": config} if config else {})
    return {"image": image, "deploy": keys}


def start(shop: Shop, **services: dict[str, Any]) -> None:
    assert deploy(shop, services).code == 0
    shop.wait(6)


def get_good_image(shop: Shop) -> str:
    return last_good(shop.view, shop.view.service_named("shop_web")).spec.image


def test_a_bad_release_is_reported_and_is_not_good_until_a_user_says_so(shop: Shop):
    start(shop, web=web(OLD))
    ran = deploy(shop, {"web": web(BAD, failure_action="rollback")})
    assert (ran.code, FAULT in ran.err, list_tags(shop)) == (1, True, [BAD])
    do(shop, "service scale -d shop_web=2", wait_s=8)
    for command in ("status", "service explain shop_web"):
        assert FAULT in " ".join(shop(command).out.split())
    assert get_good_image(shop) == OLD

    ran = shop(f"{UPDATE} --image {BAD}2 shop_web")
    assert (ran.code, FAULT in ran.err, get_good_image(shop)) == (1, True, OLD)
    do(shop, "service update --answer-check off shop_web", wait_s=1)
    assert get_good_image(shop) == f"{BAD}2"


def test_a_release_at_zero_replicas_is_not_good_if_its_first_tasks_fail_all_requests(shop: Shop):
    start(shop, web=web(OLD))
    do(shop, "service scale -d shop_web=0", wait_s=62)
    do(shop, f"{UPDATE} -d --image {BAD} shop_web", wait_s=1)
    do(shop, "service scale -d shop_web=1", wait_s=73)
    assert (FAULT in shop("status").out, get_good_image(shop)) == (True, OLD)
    do(shop, "service rollback -d --last-good shop_web", wait_s=8)
    assert list_tags(shop) == [OLD]


def test_up_takes_a_bad_release_back_unless_a_label_forbids_it(shop: Shop):
    assert run(shop, web=web(OLD)).code == 0
    shop.wait(6)
    ran = run(shop, "up -d", web=web(BAD))
    assert (ran.code, FAULT in ran.err, list_tags(shop)) == (1, True, [OLD]), ran
    assert f"the label {ANSWER_CHECK}=off" in ran.err
    assert run(shop, web=web(BAD, "report")).code == 1
    shop.wait(5)
    assert list_tags(shop) == [BAD]
    assert (run(shop, web=web(NEW)).code, list_tags(shop)) == (0, [NEW])


def test_a_new_login_is_reported_and_becomes_the_last_good_version(shop: Shop):
    assert run(shop, web=web(OLD)).code == 0
    shop.wait(6)
    ran = run(shop, web=web(LOCKED))
    assert (ran.code, "ask for a login" in ran.err) == (0, True), ran
    assert get_good_image(shop).startswith(LOCKED)
    assert "ask for a login" in " ".join(shop.ok("history").split())


def test_a_canary_with_a_new_login_waits_for_the_user(shop: Shop):
    start(shop, web=web(OLD))

    def count_as_samples() -> None:
        for proxy in proxies(shop):
            for service_id, tasks in proxy.servers.items():
                for address, share in tasks.items():
                    rejected = 0 if share is None else 2
                    figures = {"count": 2, "errors": 0, "speed": 0, "client_errors": rejected}
                    proxy.serve(service_id, address, **figures, client_status=401)
        shop.swarm.loop.call_later(1, count_as_samples)

    count_as_samples()
    said = shop.ok(f"{UPDATE} --image {LOCKED} --canary 50% --canary-verdict 20s shop_web")
    shop.wait(20)
    assert ("if that is a new login" in said, list_tags(shop)) == (True, [OLD, LOCKED]), said


def test_doubts_hold_the_update_through_a_change_of_leader_until_it_is_rolled_back(shop: Shop):
    start(shop, web=web(OLD, "enforce", 2, failure_action="rollback", delay="6s"))
    do(shop, f"{UPDATE} -d --image {BAD} shop_web", wait_s=12)
    assert shop.view.current(shop.view.service_named("shop_web")).check_state is CheckState.DOUBTED
    assert list_tags(shop) == [OLD, BAD]
    world = shop.swarm.world
    leader = next(machine for machine in world.machines if machine.daemon.node.manager.leading)
    world.kill(leader)
    shop.swarm.loop.call_later(2, world.revive, leader)
    shop.wait(80)
    assert list_tags(shop) == [OLD, OLD]
    assert "in the same time" in shop.ok("history")


def test_no_old_image_returns_to_data_that_a_bad_release_has_run_on(shop: Shop):
    def build(image: str) -> dict[str, Any]:
        return {**web(image, "enforce", failure_action="rollback"), "volumes": ["/srv/a:/data"]}

    start(shop, web=build(OLD))
    ran = deploy(shop, {"web": build(BAD)}, "--atomic")
    assert (ran.code, "may have migrated" in ran.err, list_tags(shop)) == (1, True, [BAD]), ran
    assert "service rollback" not in shop.ok("service explain shop_web")

    [task] = (task for task in shop.view.tasks() if task.is_running)
    [host] = (host for host in shop.swarm.world.machines if host.node_id == task.node_id)
    host.engine.missed_events = 0
    host.engine.exited(task.status.container.container_id, 1)
    shop.wait(8)
    assert list_tags(shop) == [BAD]

    assert deploy(shop, {"web": build("broken:1")}, "--atomic").code == 1
    assert shop.specs()["shop_web"].image == BAD


def test_a_database_that_goes_down_with_the_update_condemns_no_release(shop: Shop):
    start(shop, web=web(OLD, "enforce"), db={"image": OLD})
    nowhere = "node.labels.x==y shop_db"
    do(shop, f"{UPDATE} -d --image {NEW} shop_web", wait_s=0.2)
    do(shop, f"{UPDATE} -d --constraint-add {nowhere}", wait_s=25)
    do(shop, f"{UPDATE} -d --constraint-rm {nowhere}", wait_s=15)
    assert get_good_image(shop) == NEW


@pytest.mark.parametrize("monitor", ["5s", "115s"], ids=["verdict first", "alarm first"])
def test_a_bad_release_its_alarm_and_its_fix_are_one_incident(shop: Shop, monitor: str):
    start(shop, web=web(OLD, replicas=2))
    add(shop)
    shop.meanwhile = lambda: None
    do(shop, f"{UPDATE} -d --update-monitor {monitor} --image {BAD} shop_web", wait_s=135)
    messages = [message.title for message in got(shop)]
    assert messages
    assert not any("shop.test" in title for title in messages), messages
    fix = f"--update-monitor 5s --update-delay 25s --image {NEW}"
    do(shop, f"{UPDATE} -d {fix} shop_web", wait_s=20)
    status = shop("status").out
    assert status.index("during its update") < status.index("shop.test fails")
    shop.wait(55)
    assert get_good_image(shop) == NEW, shop("service explain shop_web").out
    assert {message.title for message in got(shop)} <= set(messages)
