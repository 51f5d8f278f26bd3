"""What `swarmd status` lists, on a simulated swarm of three managers."""

import json

import pytest
from msgspec.structs import replace

from swarmd.api.extensions.metrics import of_problems
from swarmd.health.problem import DAY
from swarmd.model.spec import SECOND
from swarmd.ports import Container, DiskSpace
from swarmd.sim.fakes.engine_state import EngineState
from tests.unit.health.helpers.find import CREATE, found, listed, only
from tests.unit.health.notify.helpers.loop import add, titles
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow


def test_a_swarm_that_starts_updates_and_scales_has_no_problem(shop: Shop) -> None:
    lines = ("--replicas 3 busybox", "--mode global busybox", "--mode replicated-job script")
    steps = [f"{CREATE} s{number} {line}" for number, line in enumerate(lines)]
    steps += ["service update -d --force s0", "service scale -d s0=0", "service scale -d s0=5"]
    for step in (*steps, "node update --availability drain h3", "service rm s1"):
        shop.ok(step)
        for _ in range(12):
            assert listed(shop) == [], step
            shop.wait(1)
    screen = shop.ok("status")
    assert "Nodes ready: 3 of 3   Services: 2   Tasks running: 5\n\nNothing is wrong.\n" in screen
    assert screen.splitlines()[-1].endswith("service s1   removed")


def test_a_dead_host_is_one_incident_with_all_that_waits_for_it(shop: Shop) -> None:
    on_h3 = {"placement": {"constraints": ["node.hostname==h3"]}}
    everywhere = {"deploy": {"mode": "global"}}
    shop.deploy({"db": {"deploy": on_h3}, "web": {"deploy": {"replicas": 30}}, "logs": everywhere})
    shop.wait(15)
    shop.swarm.world.kill(shop.swarm.third, power=True)
    shop.wait(30)
    assert listed(shop) == [
        "critical: h3 is down",
        "  warning: 2 of 3 managers are left",
        "  critical: shop_db has 0 of 1 replicas",
    ]
    ran = shop("status")
    assert ran.code == 1
    assert "\nCRITICAL  h3 is down (began " in ran.out
    assert "because of it: shop_db has 0 of 1 replicas\n          Start h3 again" in ran.out
    assert "more: swarmd doctor\n" in ran.out


def test_a_missing_image_that_is_deployed_by_its_id_is_named_by_its_tag(shop: Shop) -> None:
    for machine in shop.swarm.world.machines:
        machine.engine.pulling = "refuses"
    labels = "--label com.docker.stack.image=mariadb:11 --label swarmd.share-image=yes"
    shop.ok(f"{CREATE} db --no-resolve-image {labels} sha256:{'f' * 64}")
    shop.wait(60)
    assert "No such image: mariadb:11 (sha256:ffffffffffff)" in shop("status").out


def test_a_manager_without_its_engine_still_votes_and_is_examined_there(shop: Shop) -> None:
    shop.swarm.loop.call_soon(lambda: shop.swarm.third.engine.stop(containers_die=True))
    shop.wait(45)
    problem = only(shop)
    assert (problem["Title"], problem["Command"]) == ("h3 is down", "swarmd doctor    # on h3")


def test_a_host_that_was_shut_down_is_not_examined_there(shop: Shop) -> None:
    shop.ok(f"{CREATE} web --mode global busybox")
    shop.wait(10)
    machine = shop.swarm.third
    shop.swarm.loop.run_until_complete(machine.daemon.vacate(is_engine_only=False))
    shop.swarm.loop.run_until_complete(machine.daemon.prepare_stop())
    shop.swarm.world.kill(machine, power=True)
    shop.wait(90)
    (problem,) = [row for row in json.loads(shop("status --json").out) if "down" in row["Title"]]
    assert ("stopped in order" in problem["Cause"], problem["Command"]) == (True, "swarmd doctor")


def test_a_service_without_room_says_what_it_lacks(shop: Shop) -> None:
    shop.ok(f"{CREATE} big --replicas 2 --reserve-memory 900G busybox")
    shop.wait(3)
    problem = only(shop)
    assert problem["Cause"] == "big.1 and 1 more wait: no node has 900 GiB of memory free"
    assert problem["Command"] == "swarmd service explain big"


@pytest.mark.parametrize("history", [5, 1])
def test_a_crash_loop_lasts_until_it_is_mended(shop: Shop, history: int) -> None:
    shop.ok(f"swarm update --task-history-limit {history}")
    shop.ok(f"{CREATE} web --restart-delay 1s broken")
    shop.wait(40)
    for _ in range(20):
        assert listed(shop) == ["critical: web crashes again and again"]
        shop.wait(0.3)
    shop.ok("service update -d --no-resolve-image --image busybox web")
    shop.wait(10)
    assert listed(shop) == []


def test_a_service_that_its_policy_has_given_up_is_short(shop: Shop) -> None:
    shop.ok(f"{CREATE} web --restart-condition none broken")
    shop.wait(5)
    cause = only(shop)["Cause"]
    assert "exited with 1" in cause
    assert "restart policy" in cause


def test_periodic_work_by_a_long_restart_delay_is_no_problem(shop: Shop) -> None:
    shop.ok(f"{CREATE} tick --restart-delay 61s script")
    for _ in range(17):
        shop.wait(12)
        assert listed(shop) == []


@pytest.mark.parametrize(
    ("action", "expected"),
    [
        ("rollback", ["warning: the update of web failed, and is rolled back"]),
        (
            "pause",
            [
                "critical: the update of web failed, and is paused",
                "  critical: web crashes again and again",
            ],
        ),
    ],
)
def test_a_failed_update_is_one_incident(shop: Shop, action: str, expected: list[str]) -> None:
    shop.ok(f"{CREATE} web --replicas 2 --update-failure-action {action} busybox")
    shop.wait(10)
    shop.ok("service update -d --no-resolve-image --image broken web")
    shop.wait(30)
    assert listed(shop) == expected
    assert bool(found(shop, DAY).problems) is (action == "pause")


def test_the_first_step_ends_a_paused_update(shop: Shop) -> None:
    shop.ok(f"{CREATE} web --replicas 2 --update-failure-action pause busybox")
    shop.wait(10)
    shop.ok("service update -d --no-resolve-image --image broken web")
    shop.wait(30)
    paused, *_ = json.loads(shop("status --json").out)
    abort, resume = (step["Args"] for step in paused["Steps"])
    assert (paused["Verdict"], resume) == (
        "You need to act",
        ["swarmd", "service", "resume", "web"],
    )
    shop.ok(" ".join(abort[1:]))
    shop.wait(30)
    assert listed(shop) == ["warning: the update of web failed, and is rolled back"]


def test_an_update_whose_new_tasks_find_no_node_is_stuck_though_the_old_ones_serve(
    shop: Shop,
) -> None:
    shop.ok(f"{CREATE} web --update-order start-first busybox")
    shop.wait(10)
    shop.ok("service update -d --reserve-memory 900G web")
    shop.wait(90)
    assert "the update of web is stuck" in listed(shop)[0]


def test_a_failed_atomic_deployment_is_one_incident_of_its_stack(shop: Shop) -> None:
    shop.deploy({"a": {}, "b": {}})
    shop.wait(10)
    broken = {"image": "broken", "deploy": {"update_config": {"failure_action": "rollback"}}}
    assert shop(f"stack deploy --atomic {shop.write({'a': broken, 'b': broken})}").code == 1
    shop.wait(20)
    incidents = [line for line in listed(shop) if not line.startswith(" ")]
    (incident,) = incidents
    assert incident.startswith("warning: the deployment of shop failed")
    assert "taken back" in incident
    assert "until the next deployment" in shop("status").out
    shop.ok(f"stack deploy --atomic {shop.write({'a': {'command': 'x'}, 'b': {}})}")
    assert listed(shop) == []


def test_a_failed_run_is_a_problem_until_a_run_completes_whatever_is_deployed(shop: Shop) -> None:
    job = "--mode replicated-job --restart-condition none --schedule @yearly"
    shop.ok(f"{CREATE} dump {job} broken")
    shop.ok("service run -d dump")
    shop.wait(5)
    shop.ok("service update -d --no-resolve-image --image script dump")
    shop.wait(5)
    assert listed(shop) == ["critical: the job dump failed"]
    assert only(shop)["Command"] == f"swarmd service logs --tail 50 {only(shop)['TaskID'][:12]}"
    shop.ok("service run -d dump")
    assert found(shop).unresolved >= {f"service/{shop.view.service_named('dump').id}"}
    shop.wait(10)
    assert listed(shop) == []


def test_a_run_that_hangs_makes_the_job_miss_the_next(shop: Shop) -> None:
    shop.ok(f"{CREATE} dump --mode replicated-job --schedule @hourly busybox")
    shop.ok("service run -d dump")
    shop.wait(5)
    assert not found(shop).problems
    (problem,) = found(shop, 3960 * SECOND).problems.values()
    assert problem.title == "the job dump missed a run"
    assert problem.cause.endswith("and the run before has not ended")


@pytest.mark.parametrize(
    ("used", "severity", "is_over"),
    [(84, None, True), (85, None, False), (90, "warning", False), (97, "critical", False)],
)
def test_a_disk_is_well_again_only_well_below_the_mark(shop: Shop, used, severity, is_over) -> None:
    node = next(iter(shop.view.nodes()))
    result = found(shop, disks={node: DiskSpace(used_bytes=used, total_bytes=100)})
    assert [one.severity for one in result.problems.values()] == [severity] * bool(severity)
    assert (f"disk/{node}" not in result.unresolved) is is_over


def test_two_managers_are_one_too_few_in_the_metrics_too(shop: Shop) -> None:
    shop.ok("node demote h3")
    shop.wait(15)
    assert listed(shop) == ["warning: the swarm has two managers"]
    assert shop("status").code == 0
    (metric,) = of_problems(found(shop))
    counted = [(one.labels, one.value) for one in metric.samples if one.value]
    assert counted == [({"kind": "managers", "severity": "warning"}, 1)]


def test_a_first_deployment_may_wait_for_a_dependency_that_starts(shop: Shop) -> None:
    db = {"image": "deaf", "labels": {"swarmd.ready": "tcp://:5432"}}
    shop.deploy({"db": db, "web": {"depends_on": {"db": {"condition": "service_healthy"}}}})
    shop.wait(8)
    assert "waiting for shop_db" in shop.ok("service ps --no-trunc shop_web")
    assert listed(shop) == []
    assert len(found(shop, later=600 * SECOND).problems) == 2


@pytest.mark.parametrize("health", ["starting", "unhealthy"])
def test_a_new_task_that_is_unhealthy_while_none_serves_is_no_planned_work(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, health: str
) -> None:
    monkeypatch.chdir(shop.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(shop.folder))

    def up(image: str) -> None:
        db = {"image": image, "volumes": ["data:/d"]}
        project = {"name": "shop", "services": {"db": db}, "volumes": {"data": None}}
        (shop.folder / "compose.yaml").write_text(json.dumps(project))
        shop("up --pull never --timeout 5m")

    def interrupt() -> None:
        shop.meanwhile = lambda: None
        raise KeyboardInterrupt

    def put(engine: EngineState, container: Container, *args: object) -> None:
        is_new = container.image.startswith("new") and container.status == "running"
        original(engine, replace(container, health=health) if is_new else container, *args)

    original = EngineState.put
    monkeypatch.setattr(EngineState, "put", put)
    add(shop)
    up("busybox")
    shop.meanwhile = interrupt
    up("new")
    shop.wait(35)
    assert titles(shop) == []
    shop.wait(22)
    assert listed(shop) == ["critical: shop_db has 0 of 1 replicas"]
    assert titles(shop) == ["shop_db has 0 of 1 replicas"] * (health == "unhealthy")
