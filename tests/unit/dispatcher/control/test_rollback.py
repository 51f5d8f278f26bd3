"""Going back to the spec before: by a user's word, and by itself."""

import msgspec
import pytest

from swarmd.api.writes import service as decide_service
from swarmd.dispatcher.control.logins import registry_for
from swarmd.errors import PreconditionError, SequenceError
from swarmd.model.service import UpdateState
from swarmd.model.spec import (
    SECOND,
    ContainerSpec,
    EndpointSpec,
    FailureAction,
    PortConfig,
    ServiceSpec,
)
from swarmd.model.task import Task, TaskState
from swarmd.store.entry import Delete, Kind
from tests.unit.dispatcher.cluster import Cluster, no_delay, spec
from tests.unit.dispatcher.control.helpers.revisions import revisions, web
from tests.unit.dispatcher.control.helpers.rollback import service, status
from tests.unit.dispatcher.control.helpers.update import config, deployed, image_of, images, version

BACK = config(failure_action=FailureAction.ROLLBACK)


def fail(cluster: Cluster, image: str) -> Task:
    """The next task of that image that its agent has ends before it runs."""
    for _ in range(20):
        cluster.think()
        for task in cluster.tasks():
            if image_of(cluster, task) == image and task.state is TaskState.ASSIGNED:
                cluster.set_status(task, TaskState.REJECTED, err="No such image")
                cluster.think()
                return task
        cluster.agents()
    raise AssertionError(f"no task of {image}")


def roll_back(cluster: Cluster) -> None:
    decide = decide_service.roll_back("svc-web", cluster.tables.index)
    cluster.commit(*decide(cluster.tables.view(), cluster.now))


def test_a_failed_update_rolls_back_automatically() -> None:
    cluster = deployed()
    cluster.deploy(version("bad", update_config=BACK))
    task = fail(cluster, "bad")
    assert status(cluster).state is UpdateState.ROLLBACK_STARTED
    assert status(cluster).message == (
        f"update rolled back due to failure or early termination of task {task.id}"
    )
    cluster.pass_time(30)
    assert images(cluster) == ["v1"] * 3
    assert (status(cluster).state, status(cluster).message) == (
        UpdateState.ROLLBACK_COMPLETED,
        "rollback completed",
    )
    assert service(cluster).previous_spec_version is None, "what failed is not gone back to"


def test_a_rollback_replaces_only_the_updated_tasks() -> None:
    cluster = deployed(replicas=5)
    untouched = {task.id for task in cluster.running()}
    cluster.deploy(version("bad", 5, update_config=BACK))
    fail(cluster, "bad")
    cluster.pass_time(30)
    assert len(untouched & {task.id for task in cluster.running()}) == 4


def test_a_rollback_uses_its_own_config_and_is_never_rolled_back() -> None:
    cluster = Cluster()
    slowly = config(delay=10 * SECOND, failure_action=FailureAction.ROLLBACK)
    cluster.deploy(_with_rollback(version("v1"), slowly))
    cluster.pass_time(30)
    cluster.deploy(_with_rollback(version("v2", update_config=config(parallelism=0)), slowly))
    cluster.pass_time(30)
    assert images(cluster) == ["v2"] * 3
    roll_back(cluster)
    cluster.settle()
    assert sorted(images(cluster)) == ["v1", "v2", "v2"], "one by one, ten seconds apart"
    cluster.pass_time(10)
    task = max(cluster.running(), key=lambda task: task.created_at)
    cluster.set_status(task, TaskState.FAILED)
    cluster.think()
    assert status(cluster).state is UpdateState.ROLLBACK_PAUSED
    assert status(cluster).message == (
        f"update paused due to failure or early termination of task {task.id}"
    )


def _with_rollback(wanted: ServiceSpec, rollback: object) -> ServiceSpec:
    return msgspec.structs.replace(wanted, rollback_config=rollback)


def test_a_first_deployment_has_nothing_to_go_back_to_and_pauses() -> None:
    cluster = deployed()
    cluster.deploy(version("bad", update_config=BACK))
    fail(cluster, "bad")
    cluster.pass_time(30)
    cluster.deploy(version("worse", update_config=BACK))
    fail(cluster, "worse")
    cluster.pass_time(30)
    assert images(cluster) == ["v1"] * 3
    with pytest.raises(PreconditionError, match="service svc-web does not have a previous spec"):
        roll_back(cluster)


def test_a_second_manual_rollback_undoes_the_first() -> None:
    cluster = deployed()
    cluster.deploy(version("v2"))
    cluster.pass_time(30)
    roll_back(cluster)
    assert status(cluster).message == "manually requested rollback"
    cluster.pass_time(30)
    assert images(cluster) == ["v1"] * 3
    assert status(cluster).state is UpdateState.ROLLBACK_COMPLETED
    roll_back(cluster)
    cluster.pass_time(30)
    assert images(cluster) == ["v2"] * 3


def test_a_rollback_keeps_the_newest_login_for_the_same_registry() -> None:
    cluster = deployed()
    for image, auth in (("v2", "old"), ("v3", "new")):
        decide = decide_service.update(
            "svc-web", cluster.tables.index, version(image), auth, auth_from="spec"
        )
        cluster.commit(*decide(cluster.tables.view(), cluster.now))
        cluster.pass_time(30)
    roll_back(cluster)
    assert service(cluster).registry_auth == "new"
    roll_back(cluster)
    assert service(cluster).registry_auth == "new"


def test_credentials_are_kept_and_sent_only_to_their_registry() -> None:
    cluster = deployed()

    def update(image: str, auth: str = "", auth_from: str = "spec") -> tuple[str, str]:
        decide = decide_service.update(
            "svc-web", cluster.tables.index, version(image), auth, auth_from=auth_from
        )
        cluster.commit(*decide(cluster.tables.view(), cluster.now))
        cluster.pass_time(30)
        return shown()

    def shown() -> tuple[str, str]:
        found = service(cluster)
        return found.registry_auth, registry_for(cluster.tables, found)

    assert update("a.example/app:2", "for a") == ("for a", "a.example")
    assert update("busybox") == ("for a", "a.example"), "an image of another registry in between"
    assert update("a.example/app:3") == ("for a", "a.example")
    assert update("b.example/app:3", "for b") == ("for b", "b.example")
    roll_back(cluster)
    assert shown() == ("for a", "a.example")
    assert update("c.example/app", auth_from="previous-spec") == ("for b", "b.example")


def test_a_rollback_restores_and_keeps_the_older_config_data() -> None:
    cluster = Cluster()
    cluster.edit("c1")
    cluster.deploy(web("c1"))
    cluster.pass_time(30)
    cluster.edit("c2")
    cluster.pass_time(30)
    assert revisions(cluster) == {"c2": 2}
    roll_back(cluster)
    cluster.pass_time(120)
    assert revisions(cluster) == {"c1": 2}
    cluster.edit("c3")
    cluster.pass_time(30)
    assert revisions(cluster) == {"c3": 2}


def test_a_rollback_is_refused_if_another_service_took_its_port() -> None:
    cluster = Cluster()
    ports = EndpointSpec(ports=(PortConfig(target_port=80, published_port=8080, protocol="tcp"),))
    cluster.deploy(version("v1"))
    cluster.deploy(msgspec.structs.replace(version("v1"), endpoint_spec=ports))
    cluster.deploy(version("v2"))
    cluster.pass_time(30)
    cluster.deploy(spec(1, name="other", endpoint_spec=ports))
    words = "cannot be rolled back: port '8080' is already in use by service 'other'"
    with pytest.raises(PreconditionError, match=words):
        roll_back(cluster)


def test_a_rollback_is_refused_if_it_needs_a_removed_object() -> None:
    cluster = Cluster()
    cluster.edit("c1")
    cluster.deploy(web("c1"))
    cluster.pass_time(30)
    plain = spec(
        2,
        container_spec=ContainerSpec(image="bad"),
        update_config=BACK,
        restart_policy=no_delay(),
    )
    cluster.deploy(plain)
    cluster.commit(Delete(kind=Kind.CONFIG, id="c1"))
    with pytest.raises(PreconditionError, match="needs what was removed: config site"):
        roll_back(cluster)
    fail(cluster, "bad")
    assert status(cluster).state is UpdateState.PAUSED
    assert "cannot roll back: the previous spec needs" in status(cluster).message


def test_the_number_of_a_failed_version_is_not_reused() -> None:
    """Agents know specs, their images and digests by it."""
    cluster = deployed()
    cluster.deploy(version("bad", update_config=BACK))
    failed = service(cluster).spec_version
    fail(cluster, "bad")
    for _ in range(8):  # until no task of it is in the history
        cluster.pass_time(30)
        for task in cluster.running():
            cluster.set_status(task, TaskState.FAILED)
    cluster.pass_time(30)
    assert all(task.spec_version != failed for task in cluster.tasks())
    assert cluster.ask(version("v2")).spec_version > failed


def test_new_data_during_an_update_keeps_the_rollback_target() -> None:
    cluster = Cluster()
    cluster.edit("c1")
    cluster.deploy(web("c1"))
    cluster.pass_time(30)
    bad = web("c1", update_config=BACK)
    container = msgspec.structs.replace(bad.task_template.container_spec, image="bad")
    template = msgspec.structs.replace(bad.task_template, container_spec=container)
    read = cluster.tables.index
    cluster.ask(msgspec.structs.replace(bad, task_template=template))
    cluster.edit("c2")
    cluster.now += 20 * SECOND  # the nodes still pull the image
    fail(cluster, "bad")
    assert status(cluster).state is UpdateState.ROLLBACK_STARTED
    cluster.pass_time(30)
    assert images(cluster) == ["busybox"] * 2
    with pytest.raises(SequenceError):
        decide_service.update("svc-web", read, bad, "", auth_from="spec")(
            cluster.tables.view(), cluster.now
        )
