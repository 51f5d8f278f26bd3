"""What receivers get from a simulated swarm of three managers."""

import json

import pytest

from swarmd.explain.event_text import event_text
from swarmd.ports import DiskSpace
from tests.unit.daemon.lifecycle.helpers.restore import bring_back, empty, taken
from tests.unit.health.notify.helpers.loop import CREATE, add, address, change_leader, got, titles
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

LOOP = "--restart-delay 1s broken"


def test_a_crash_loop_gives_one_message_and_one_all_clear_across_leaders(shop: Shop) -> None:
    add(shop)
    shop.ok(f"{CREATE} web {LOOP}")
    shop.wait(20)
    (message,) = got(shop)
    assert (message.title, message.kind) == ("swarmd: web crashes again and again", "failure")
    cause, command, _since = message.body.splitlines()
    assert cause.endswith("exited with 1")
    change_leader(shop)
    shop.wait(70)
    assert shop.ok(command.removeprefix("Next: swarmd ")).endswith("it is broken\n")
    shop.ok("service update -d --no-resolve-image --image busybox web")
    change_leader(shop)
    assert len(got(shop)) == 1
    shop.wait(80)
    assert titles(shop)[1:] == ["resolved: web crashes again and again"]


def test_a_host_that_dies_with_thirty_tasks_is_one_message_soon_after_the_grace(shop: Shop) -> None:
    add(shop)
    for number in range(10):
        shop.ok(f"{CREATE} s{number} --replicas 3 --constraint node.hostname==h3 busybox")
    shop.wait(15)
    world = shop.swarm.world
    third = shop.swarm.third
    world.kill(third, power=True)
    shop.swarm.loop.run_until_complete(
        world.until(lambda: shop.swarm.node(third).status.state == "down", 30)
    )
    down_at = shop.swarm.loop.now
    shop.wait(120)
    ((sent_at, message),) = world.notifier.received[address("ops")]
    assert 28 < sent_at - down_at < 35
    assert message.title == "swarmd: h3 is down"
    assert "Because of it: s0 has 0 of 3 replicas\n" in message.body
    assert "`swarmd status` lists 3 more effects\n" in message.body
    shop.revive(third)
    shop.wait(90)
    assert titles(shop)[1:] == ["resolved: h3 is down"]


def test_a_power_cut_does_not_end_a_slow_crash_loop(shop: Shop) -> None:
    add(shop)
    shop.ok(f"{CREATE} web --constraint node.hostname==h3 --restart-delay 1s busybox")
    third = shop.swarm.third

    def crash_after(seconds: float) -> None:
        shop.wait(seconds)
        (running,) = (one for one in third.engine.containers.values() if one.status == "running")
        shop.swarm.loop.call_soon(third.engine.exited, running.id, 1)

    for _ in range(3):
        crash_after(45)
    shop.wait(10)
    shop.swarm.world.kill(third, power=True)
    shop.revive(third)
    crash_after(85)
    crash_after(45)
    shop.wait(10)
    assert titles(shop) == ["web crashes again and again"]


def test_a_warning_that_turns_critical_is_told_again_and_zero_replicas_are_no_recovery(
    shop: Shop,
) -> None:
    add(shop)
    shop.ok("node update --label-add web=yes h3")
    where = "--constraint node.labels.web==yes --replicas-max-per-node 1"
    shop.ok(f"{CREATE} web --replicas 2 {where} busybox")
    shop.wait(70)
    shop.ok("node update --label-rm web h3")
    shop.wait(70)
    shop.ok("service scale -d web=0")
    shop.wait(70)
    worst = "web has 0 of 2 replicas"
    assert titles(shop) == ["web has 1 of 2 replicas", worst, f"scaled to 0: {worst}"]


def test_planned_work_is_silent(shop: Shop) -> None:
    add(shop)
    shop.ok(f"{CREATE} web --replicas 4 busybox")
    shop.ok(f"{CREATE} db --constraint node.hostname==h3 busybox")
    shop.wait(10)
    shop.ok("service update -d --force web")
    shop.ok("node update --availability drain h3")
    shop.wait(100)
    shop.swarm.world.kill(shop.swarm.third, power=True)
    shop.wait(150)
    shop.revive(shop.swarm.third)
    shop.wait(10)
    shop.ok("node update --availability active h3")
    shop.wait(70)
    assert got(shop) == []


def test_each_failed_release_is_told_and_the_next_good_one_clears_them(shop: Shop) -> None:
    add(shop)
    shop.ok(f"{CREATE} web --replicas 2 --update-failure-action rollback busybox")
    shop.wait(10)
    for change in ("--image broken", "--image broken --env-add A=1", "--env-add A=2"):
        shop.ok(f"service update -d --no-resolve-image {change} web")
        shop.wait(85)
    failed = "the update of web failed, and is rolled back"
    assert titles(shop) == [failed, failed, f"resolved: {failed}"]


def test_a_job_that_fails_run_after_run_is_one_incident_until_a_run_completes(shop: Shop) -> None:
    add(shop)
    shop.ok(f"{CREATE} dump --mode replicated-job --restart-condition none broken")
    shop.wait(15)
    shop.ok("service run -d dump")
    shop.wait(15)
    shop.ok("service update -d --no-resolve-image --image busybox dump")  # it runs for ever
    shop.wait(75)
    assert titles(shop) == ["the job dump failed"]
    shop.ok("service update -d --no-resolve-image --image script dump")
    for _ in range(4):  # as if by a schedule
        shop.wait(20)
        shop.ok("service run -d dump")
    assert titles(shop)[1:] == ["resolved: the job dump failed"]


def test_receivers_get_what_their_filters_allow_and_log_lines_only_on_request(shop: Shop) -> None:
    add(shop, "all")
    add(shop, "pager", "--severity critical")
    add(shop, "team", "--stack shop --log-lines 5 --prefix prod")
    shop.deploy({"web": {"image": "broken"}})
    shop.wait(40)
    shop.ok(f"{CREATE} other --update-failure-action rollback busybox")
    shop.wait(10)
    shop.ok("service update -d --no-resolve-image --image broken other")
    shop.wait(20)
    loop = "shop_web crashes again and again"
    assert titles(shop, "all") == [loop, "the update of other failed, and is rolled back"]
    assert (titles(shop, "pager"), titles(shop, "team")) == ([loop], [f"prod: {loop}"])
    assert got(shop, "team")[0].body.endswith("Last log lines:\n  it is broken")
    assert "it is broken" not in got(shop, "all")[0].body


def test_a_receiver_of_one_stack_learns_nothing_of_another(shop: Shop) -> None:
    add(shop, "team")
    shop.swarm.world.notifier.down[address("team")] = 1
    shop.ok(f"{CREATE} bank {LOOP}")
    waits = "--label com.docker.stack.namespace=shop --label swarmd.depends-on=bank"
    shop.ok(f"{CREATE} shop_web {waits} {LOOP}")
    shop.wait(45)
    assert json.loads(shop("status --json").out)[1]["Follows"]
    shop.ok(f"notify add --stack shop team {address('new')}")
    shop.wait(10)
    assert [title.split()[0] for title in titles(shop, "new")] == ["shop_web"]


def test_a_receiver_that_hangs_holds_up_no_other_and_gets_all_when_it_is_back(shop: Shop) -> None:
    add(shop, "mail")
    add(shop)
    notifier = shop.swarm.world.notifier
    notifier.down[address("mail")] = 60
    shop.ok(f"{CREATE} web {LOOP}")
    shop.wait(20)
    assert len(got(shop)) == 1
    shop.ok("service rm web")
    shop.wait(70)
    assert "2 to send; failing: Connection refused" in shop.ok("notify ls")
    assert "the receiver mail misses messages" in shop.ok("status")
    change_leader(shop)
    notifier.down.clear()
    shop.wait(80)
    (message,) = got(shop, "mail")
    assert message.title == "swarmd: web crashes again and again (and 1 more)"
    assert "\n\nservice removed: web crashes again and again\nIt ended at " in message.body
    assert "Nothing is wrong" in shop.ok("status")


def test_one_wrong_target_is_a_problem_and_repeats_nothing_to_the_others(shop: Shop) -> None:
    add(shop)
    shop.swarm.world.notifier.half_wrong.add(address("ops"))
    shop.ok(f"{CREATE} web {LOOP}")
    shop.wait(60)
    assert titles(shop) == ["web crashes again and again"]
    assert "no such user" in shop("status").out


def test_after_a_mute_only_what_is_still_wrong_is_told_and_heartbeats_went_on(shop: Shop) -> None:
    add(shop)
    add(shop, "pulse", "--heartbeat 20s")
    assert shop.ok("notify mute --for 1m") == "Muted for 1m0s: ops\n"
    shop.ok(f"{CREATE} brief {LOOP}")
    shop.ok(f"{CREATE} lasting {LOOP}")
    shop.wait(30)
    shop.ok("service rm brief")
    shop.wait(25)
    assert (titles(shop), titles(shop, "pulse")) == ([], ["heartbeat"] * 3)
    shop.wait(10)
    assert titles(shop) == ["lasting crashes again and again"]
    assert "whose silence is an alarm" in shop("notify mute pulse").err


def test_a_mute_outlasts_a_new_filter(shop: Shop) -> None:
    add(shop)
    shop.ok("notify mute --for 1h")
    add(shop, flags="--stack shop")
    assert json.loads(shop.ok("notify ls --json"))[0]["MutedUntil"]


def test_a_restored_swarm_tells_its_receivers_only_what_is_new(shop: Shop) -> None:
    add(shop)
    shop.ok(f"{CREATE} web {LOOP}")
    shop.wait(20)
    swarm = shop.swarm

    async def rebuild() -> None:
        state = await taken(swarm.first)
        swarm.world.kill(swarm.first)
        swarm.world.kill(swarm.third)
        await empty(swarm, swarm.second)
        await bring_back(swarm.second, state)

    swarm.loop.run_until_complete(rebuild())
    shop.wait(90)
    first, *later = got(shop)
    assert "is down" in later[0].title
    assert ["web crashes" in one.title + one.body for one in (first, *later)].count(True) == 1


def test_heartbeats_stop_without_a_majority(shop: Shop) -> None:
    add(shop, "pulse", "--heartbeat 10s")
    shop.wait(5)
    shop.swarm.world.kill(shop.swarm.second)
    shop.swarm.world.kill(shop.swarm.third)
    shop.wait(40)
    assert len(got(shop, "pulse")) == 1


def test_a_receiver_with_a_new_address_is_told_nothing_twice_and_no_answer_has_one(
    shop: Shop,
) -> None:
    add(shop)
    shop.ok(f"{CREATE} web {LOOP}")
    shop.wait(20)
    shop.ok(f"notify add ops {address('new')}")
    shop.ok("notify test ops")
    shop.ok("service rm web")
    shop.wait(70)
    assert titles(shop, "new") == ["test", "service removed: web crashes again and again"]
    chunks = shop.view.object_history.chunks()
    news = [event_text(one) for chunk in chunks for one in chunk.events()]
    assert "changed the receiver ops (JSON)" in news
    records = repr(shop.view.receivers())
    assert "hunter2" not in shop.ok("notify ls --json") + shop.ok("history --json") + records
    assert shop.ok("notify rm ops") == "ops\n"
    assert json.loads(shop.ok("notify ls --json")) == []


def test_bad_input_is_refused_with_its_cause(shop: Shop) -> None:
    lines = {
        "add ops nonsense": "an address is one URL",
        "add ops gopher://x": "the address is not stored: Unsupported URL",
        "add a/b json://x": "a receiver's name has at most 63",
        "add --heartbeat 1s ops json://x": "between 10s and 24h",
        "add --heartbeat 1m --stack a ops json://x": "a heartbeat has no filters",
        "add --log-lines 500 ops json://x": "0 to 50 log lines",
        "test ops": "receiver ops not found",
        "rm ops": "receiver ops not found",
        "mute": "add one with `swarmd notify add`",
        "mute --for 9000h": "at most 30 days",
    }
    for line, said in lines.items():
        ran = shop(f"notify {line}")
        assert (ran.code, said in ran.err) == (1, True), ran
    assert not shop.view.receivers()


@pytest.mark.parametrize("delay_s", range(0, 30, 4))
def test_a_full_disk_is_told_within_a_minute(shop: Shop, monkeypatch, delay_s: int) -> None:
    """That holds whenever it fills between two of the leader's readings."""

    async def measure(*_: object) -> DiskSpace:
        return DiskSpace(used_bytes=100, total_bytes=100)

    add(shop)
    shop.wait(30 + delay_s)
    monkeypatch.setattr(shop.swarm.third.daemon._ports.meters, "disk", measure)
    shop.wait(60)
    assert titles(shop) == ["the disk of h3 is 100% full"]


def test_a_disk_is_measured_again_before_its_all_clear(shop: Shop, monkeypatch) -> None:
    async def measure(*_: object) -> DiskSpace:
        return DiskSpace(used_bytes=used, total_bytes=100)

    def has_problems() -> bool:
        return bool(shop.swarm.first.manager.leading.survey.found().problems)

    used = 99
    monkeypatch.setattr(shop.swarm.third.daemon._ports.meters, "disk", measure)
    shop.wait(12)
    add(shop)
    shop.wait(40)
    used = 10
    while has_problems():
        shop.wait(1)
    shop.wait(10)
    monkeypatch.setattr("swarmd.health.survey.MEASURE_S", 3600)  # one more regular reading
    shop.wait(30)
    used = 99
    shop.wait(25)
    assert has_problems()
    assert titles(shop) == ["the disk of h3 is 99% full"]


def test_a_bug_in_a_delivery_is_shown_with_its_receiver(shop: Shop, monkeypatch) -> None:
    async def crash(*_: object) -> None:
        raise KeyError

    add(shop)
    monkeypatch.setattr(shop.swarm.first.daemon.notifier, "send", crash)
    monkeypatch.setattr("swarmd.lib.tasks.log.disabled", True)
    shop.ok(f"{CREATE} web {LOOP}")
    shop.wait(20)
    assert "internal error (KeyError)" in shop.ok("notify ls")


def test_a_message_status_and_the_history_hide_a_variable_that_a_task_quotes(shop: Shop) -> None:
    add(shop, "ops", "--log-lines 5")
    variables = {"IN_LOG": "is broken", "IN_CAUSE": "exited with", "IN_ERROR": "non-zero"}
    shop.deploy({"web": {"image": "broken", "environment": variables}})
    shop.wait(40)
    (message,) = got(shop)
    assert "(hidden) 1" in message.body
    assert message.body.endswith("it (hidden)")
    for command in ("status", "status --all", "status --json"):
        status = shop(command).out
        assert "(hidden) 1" in status
        assert not [value for value in variables.values() if value in status]
    assert "(hidden) exit (1)" in shop.ok("history shop")
    assert "non-zero exit (1)" in shop.ok("history shop --show-values")


def test_the_cause_of_a_failed_deployment_hides_such_a_variable_too(shop: Shop) -> None:
    shop.deploy({"web": {}})
    shop.wait(20)
    files = shop.write({"web": {"image": "broken", "environment": {"IN_CAUSE": "exited with"}}})
    assert shop(f"stack deploy --atomic {files}").code == 1
    shop.wait(20)
    status = shop("status --json").out
    assert "the deployment of shop failed" in status
    assert "exited with" not in status
    assert "(hidden)" in status
