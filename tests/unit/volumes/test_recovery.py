"""One forecast for each state of a project's copies, and all who print it agree."""

import json

import pytest
from msgspec.structs import replace

from swarmd.cli.format.host_failures import format_failures
from swarmd.deploy.protect import check_copies
from swarmd.errors import PreconditionError
from swarmd.health.failovers import examine_failovers
from swarmd.health.mirrors import find_mirror_problems
from swarmd.health.problem import BRIEF
from swarmd.health.protection import Level, list_protections
from swarmd.health.upkeep import examine_last_backups
from swarmd.model.cluster import RepositoryFailures
from swarmd.model.node import Availability, PoolState
from swarmd.model.settings import BACKUP_COMMAND, RESTORE_COMMAND
from swarmd.model.spec import SECOND, Mount, VolumeOptions
from swarmd.model.storage.operation import Action, Mode, Phase
from swarmd.model.storage.volumes import DUMP_COVERS
from swarmd.store.entry import PutCluster, PutSpec
from swarmd.volumes.failover import plan_failovers
from swarmd.volumes.messages import ImageReport
from swarmd.volumes.mirrors.plan import accept_images
from swarmd.volumes.protection.status import assess
from swarmd.volumes.recovery import Disaster, Method, Recovery, forecast_recovery
from swarmd.volumes.repository import find_access
from tests.unit.api.fake_cluster import Api, FakeCluster
from tests.unit.volumes.protected_cluster import ProtectedCluster

FAILED = {"phase": Phase.FAILED, "problem": "a pack is damaged"}
PROMISE = "If host-n1 dies, another host starts db and web after about 30s"


@pytest.fixture
def cluster() -> ProtectedCluster:
    return ProtectedCluster(nodes=4)


def forecast(cluster: ProtectedCluster, disaster: Disaster = Disaster.HOME_DIES) -> Recovery:
    view = cluster.tables.view()
    place = (view.service_named("p1_db"), 1, view.node("n1"))
    return forecast_recovery(view, *place, cluster.now, disaster=disaster)


def find_failover_problems(view, now):
    return filter(None, examine_failovers(view, now))


async def read_all(cluster: ProtectedCluster) -> dict[str, str]:
    """What each command and the console say of the home's death."""
    view = cluster.tables.view()
    fake = FakeCluster()
    await fake.found()
    fake.tables = cluster.tables
    fake.now = cluster.now
    answer = await Api(fake).ask("whatif", query={"any-down": "1"})
    problems = find_failover_problems(view, cluster.now)
    protection = next(list_protections(view, cluster.now))
    return {
        "protect": assess(view, "p1", cluster.now).outcomes[0],
        "status": "\n".join(f"{problem.title}: {problem.cause}" for problem in problems),
        "whatif": format_failures(json.loads(answer.body)["Hosts"]),
        "console": f"{protection.level}: {protection.reason}",
    }


async def test_a_sound_project_is_promised_everywhere(cluster: ProtectedCluster) -> None:
    recovery = forecast(cluster)
    assert (recovery.method, recovery.copy.kind) == (Method.FAILOVER, "mirror")
    assert recovery[2:5] == (30 * SECOND, 20 * SECOND, 300 * SECOND)
    said = await read_all(cluster)
    assert said["protect"].startswith(PROMISE)
    assert "30s, then it runs on its mirror" in said["whatif"]
    assert (said["status"], said["console"]) == ("", "protected: ")
    limit, rebuild = assess(cluster.tables.view(), "p1", cluster.now).details
    assert "more than 5m0s of writes waits for you" in limit
    assert rebuild.startswith("If all hosts are lost, `swarmd restore --from LOCATION")


RISKS = {
    "on host-n2, which has its mirror, image app is missing": lambda cluster: cluster.change_mirror(
        image_problem="image app is missing"
    ),
    "the pool of host-n2 is full": lambda cluster: cluster.describe("n2", pool=PoolState.FULL),
    "the last trial of its": lambda cluster: cluster.record(
        Action.TRIAL, uses_snapshots=True, **FAILED
    ),
}


@pytest.mark.parametrize("words", RISKS)
async def test_a_risk_ends_the_promise_everywhere_but_not_the_lease(
    cluster: ProtectedCluster, words: str
) -> None:
    RISKS[words](cluster)
    said = await read_all(cluster)
    assert [name for name, text in said.items() if words not in text] == []
    assert PROMISE not in said["protect"]
    assert "then it runs on its mirror" not in said["whatif"]
    view = cluster.tables.view()
    assert [problem.grace for problem in find_failover_problems(view, cluster.now)] == [BRIEF]
    assert not plan_failovers(view, cluster.now).changes
    with pytest.raises(PreconditionError, match=words):
        check_copies("p1", assess(view, "p1", cluster.now))


def age_backup(cluster: ProtectedCluster, seconds: int) -> None:
    (backup,) = (op.backup for op in cluster.tables.operations().values() if op.service)
    cluster.record(Action.BACKUP, backup=replace(backup, at=cluster.now - seconds * SECOND))


def age_mirror(cluster: ProtectedCluster, seconds: int) -> None:
    (mirror,) = cluster.tables.mirrors().values()
    cluster.change_mirror(copy=replace(mirror.copy, at=cluster.now - seconds * SECOND))


OBSTACLES = {
    "has not set its fence": lambda cluster: cluster.describe("n1", fence_ids=()),
    "cannot use its pool": lambda cluster: cluster.describe("n2", pool=PoolState.UNUSABLE),
    "lacks more than the 5m0s": lambda cluster: age_mirror(cluster, 400),
    "no quorum without host-n1": lambda cluster: cluster.down("n3"),
}


@pytest.mark.parametrize("words", OBSTACLES)
async def test_an_obstacle_ends_the_promise_before_the_leader_has_withdrawn_the_lease(
    cluster: ProtectedCluster, words: str
) -> None:
    age_backup(cluster, 600)
    OBSTACLES[words](cluster)
    assert words in forecast(cluster).obstacle
    said = await read_all(cluster)
    assert words in said["status"]
    assert PROMISE not in said["protect"]
    assert "then it runs on its mirror" not in said["whatif"]
    assert not said["console"].startswith("protected")


@pytest.mark.parametrize("problem", ["no space left", ""])
async def test_a_mirror_whose_rounds_fail_or_are_slow_states_its_true_age(
    cluster: ProtectedCluster, problem: str
) -> None:
    age_mirror(cluster, 45)
    cluster.change_mirror(problem=problem)
    assert "the writes of the last 45s or so" in (await read_all(cluster))["protect"]


def test_the_images_count_where_the_copy_is_while_another_node_takes_over(
    cluster: ProtectedCluster,
) -> None:
    cluster.change_mirror(target="n4", image_problem="image app has not arrived yet")
    assert forecast(cluster).risk == ""
    view = cluster.tables.view()
    (label,) = view.mirrors()
    (change,) = accept_images(view, "n2", ImageReport(id=label, problem="image app is missing"))
    cluster.change_mirror(copy=change.record.copy)
    assert forecast(cluster).risk == "on host-n2, which has its mirror, image app is missing"


async def test_a_drain_that_sets_the_newer_mirror_aside_is_named_before_and_after_a_death(
    cluster: ProtectedCluster,
) -> None:
    cluster.now += 5 * SECOND
    age_mirror(cluster, 0)
    cluster.change_node("n2", availability=Availability.DRAIN)
    words = "host-n2, which has its mirror, is drained (`swarmd node update --availability active"
    assert forecast(cluster).copy.kind == "backup"
    said = await read_all(cluster)
    assert words in said["protect"]
    assert words in said["status"]
    cluster.down("n1")
    (problem,) = find_failover_problems(cluster.tables.view(), cluster.now)
    assert words in problem.cause
    cluster.change_node("n2", availability=Availability.ACTIVE)
    assert forecast(cluster).copy.kind == "mirror"


def test_a_drained_node_with_a_pool_is_named_in_place_of_a_new_one(
    cluster: ProtectedCluster,
) -> None:
    for name in ("n2", "n3", "n4"):
        cluster.change_node(name, availability=Availability.DRAIN)
    cluster.change_mirror(target="", copy=None)
    view = cluster.tables.view()
    words = "host-n2, which has a pool, is drained"
    (problem,) = find_mirror_problems(view, [], cluster.now)
    assert words in problem.cause
    assert words in " ".join(assess(view, "p1", cluster.now).exposures)


def test_an_image_that_is_nowhere_ends_the_promise(cluster: ProtectedCluster) -> None:
    view = cluster.tables.view()
    service = view.service_named("p1_web")
    for task in list(view.tasks_of(service.id)):
        cluster.tables.delete_task(task)
    lost = replace(
        view.current(service), local_images={"n1": "sha256:1"}, digest="", image_nodes=()
    )
    cluster.commit(PutSpec(record=lost))
    assert forecast(cluster).risk.startswith("no registry and no node that is up has the image")


def test_an_outdated_mirror_beats_a_damaged_backup(cluster: ProtectedCluster) -> None:
    age_mirror(cluster, 120)
    assert forecast(cluster).copy.kind == "backup"
    cluster.record(Action.PRUNE, has_found_damage=True, **FAILED)
    recovery = forecast(cluster)
    assert (recovery.method, recovery.copy.kind, recovery.risk) == (Method.FAILOVER, "mirror", "")


def test_a_restore_needs_a_node_that_can_run_the_slot(cluster: ProtectedCluster) -> None:
    for name in ("n2", "n3", "n4"):
        cluster.change_node(name, availability=Availability.PAUSE)
    recovery = forecast(cluster)
    assert recovery.method is Method.RESTORE
    assert recovery.risk.startswith("no other node can run it")
    assert not recovery.is_broken


REBUILD_RISKS = {
    "its repository is damaged": (Action.PRUNE, "p1_db", FAILED | {"has_found_damage": True}),
    "the last trial of its copies has failed": (Action.TRIAL, "p1_db", FAILED),
    "the backups of the swarm's state are damaged": (
        Action.PRUNE,
        "",
        FAILED | {"has_found_damage": True},
    ),
    "no backup of the swarm's state has its service": (Action.BACKUP, "", {"backup": None}),
}


@pytest.mark.parametrize("words", REBUILD_RISKS)
def test_a_doubtful_backup_ends_only_the_promise_of_a_rebuild(
    cluster: ProtectedCluster, words: str
) -> None:
    action, service, parts = REBUILD_RISKS[words]
    cluster.record(action, service, **parts)
    view = cluster.tables.view()
    status = assess(view, "p1", cluster.now)
    assert status.outcomes[0].startswith(PROMISE)
    assert status.details[-1].endswith(f"db and web may not come back, because {words}.")
    marks = {(found.level, found.reason) for found in list_protections(view, cluster.now)}
    assert marks == {(Level.UNSAVED, words)}
    with pytest.raises(PreconditionError, match=words):
        check_copies("p1", status)


@pytest.mark.parametrize(
    ("service", "problem", "risk"),
    [
        ("", "no such bucket", "the swarm's backups cannot be opened"),
        ("p1_db", "no such file", "its repository cannot be opened"),
        ("other", "no such file", ""),
    ],
)
def test_a_repository_that_cannot_be_opened_ends_the_promise_of_a_rebuild(
    cluster: ProtectedCluster, service: str, problem: str, risk: str
) -> None:
    view = cluster.tables.view()
    failures = RepositoryFailures(access=find_access(view), problems={service: problem})
    cluster.commit(PutCluster(record=replace(view.cluster, repository_failures=failures)))
    assert forecast(cluster, Disaster.ALL_HOSTS_LOST).risk == risk


def test_a_volume_that_the_last_backup_lacks_is_a_problem(cluster: ProtectedCluster) -> None:
    assert not any(examine_last_backups(cluster.tables.view(), cluster.now))
    backup = forecast(cluster, Disaster.ALL_HOSTS_LOST).copy
    cluster.record(Action.BACKUP, backup=replace(backup, filled=(), empty=()))
    (problem,) = examine_last_backups(cluster.tables.view(), cluster.now)
    assert problem.cause.startswith("its last backup lacks volume p1_")
    assert problem.command == "swarmd volume backup p1_db.1"


async def test_no_failover_is_promised_just_after_a_restore(cluster: ProtectedCluster) -> None:
    cluster.now += 2 * SECOND
    restored = replace(cluster.tables.view().cluster, begun_at=cluster.now - SECOND)
    cluster.commit(PutCluster(record=restored))
    said = await read_all(cluster)
    assert "does not happen by itself, because the swarm was restored" in said["protect"]
    assert "could not fail over if host-n1 died: the swarm was restored" in said["status"]
    assert "you need not do anything" in said["status"]


def test_a_failed_backup_leaves_the_one_before(cluster: ProtectedCluster) -> None:
    age_backup(cluster, 600)
    cluster.record(Action.BACKUP, **FAILED)
    recovery = forecast(cluster, Disaster.ALL_HOSTS_LOST)
    assert (recovery.method, recovery.max_loss // SECOND) == (Method.REBUILD, 600)
    assert recovery.ageing == "its last backup has failed"


LOADS = {RESTORE_COMMAND: "load"}
PART = Mount(
    type="volume", source="p1_db", target="/data", volume_options=VolumeOptions(subpath="rows")
)


@pytest.mark.parametrize(
    ("labels", "mount", "mode", "words"),
    [
        (LOADS, PART, Mode.DUMP, "`swarmd service update --dump-covers /data p1_db`"),
        ({}, PART, Mode.DUMP, "`swarmd service update --restore-command COMMAND p1_db`"),
        (LOADS, Mount(type="bind", source="/srv", target="/data"), Mode.DUMP, "named volumes"),
        (LOADS | {DUMP_COVERS: "/data"}, PART, Mode.DUMP, ""),
        (LOADS, PART, Mode.STOPPED, ""),
    ],
)
def test_no_restore_is_promised_from_a_dump_that_would_be_refused(
    cluster: ProtectedCluster, labels: dict[str, str], mount: Mount, mode: Mode, words: str
) -> None:
    view = cluster.tables.view()
    stored = view.current(view.service_named("p1_db"))
    template = stored.spec.task_template
    container = replace(template.container_spec, mounts=(mount,))
    spec = replace(
        stored.spec,
        labels={**stored.spec.labels, BACKUP_COMMAND: "dump", **labels},
        task_template=replace(template, container_spec=container),
    )
    cluster.commit(PutSpec(record=replace(stored, spec=spec)))
    (backup,) = (op.backup for op in cluster.tables.operations().values() if op.service)
    cluster.record(Action.BACKUP, backup=replace(backup, mode=mode, empty=("/srv",)))
    cluster.now += SECOND
    age_mirror(cluster, 0)
    assert not forecast(cluster).risk  # the mirror has files

    cluster.change_mirror(copy=None)
    status = assess(cluster.tables.view(), "p1", cluster.now)
    for text in (status.outcomes[0], status.details[-1]):
        assert words in text
        assert ("may not come back" in text) == bool(words)
    check_copies("p1", status)  # nothing has failed
