"""Pre-pulls, who may copy an image, and which images are needed."""

import asyncio
from types import SimpleNamespace

import msgspec
import pytest

from swarmd.dispatcher.images import credentials, needed, pre_pull_ended, references
from swarmd.errors import InvalidArgumentError, NoLeaderError, NotPermittedError
from swarmd.images.pre_pull import PrePulls, planned_nodes
from swarmd.images.sources import permitted_spec
from swarmd.model.service import Service, UpdateState
from swarmd.model.settings import PRE_PULL, PRUNE_IMAGES, SHARE_IMAGE, check_settings
from swarmd.model.spec import FailureAction
from tests.beside import beside
from tests.unit.dispatcher.cluster import Cluster
from tests.unit.dispatcher.control.helpers.update import (
    config,
    deployed,
    images,
    status_of,
    version,
)
from tests.virtual import in_virtual_time


def updated(cluster: Cluster, image: str = "v2", share: str = "yes", **parts: object) -> Service:
    spec = version(image, 1, update_config=config(**parts))
    cluster.deploy(msgspec.structs.replace(spec, labels={PRE_PULL: "5m", SHARE_IMAGE: share}))
    cluster.settle()
    return cluster.tables.services()["svc-web"]


async def test_the_old_task_runs_until_the_planned_node_has_pulled() -> None:
    cluster = deployed(replicas=1)
    service = updated(cluster)
    assert images(cluster) == ["v1"]
    planned = await planned_nodes(cluster.tables.view(), service, cluster.now)
    cluster.commit(*pre_pull_ended(cluster.tables, service))
    cluster.settle()
    assert images(cluster) == ["v2"]
    assert planned == {task.node_id for task in cluster.running()}


@in_virtual_time
async def test_a_pre_pull_outlasts_a_moment_without_a_leader() -> None:
    cluster = deployed(replicas=1)
    updated(cluster)
    refusals = [NoLeaderError()]

    async def write(write):
        if refusals:
            raise refusals.pop()
        cluster.commit(*write.decide(cluster.tables, cluster.now))

    async def pull_on(_node, _pull):
        return ""

    store = SimpleNamespace(
        watch=lambda _: lambda: None, view=cluster.tables.view, now=lambda: cluster.now, write=write
    )
    async with beside(PrePulls(store, pull_on, None, lambda _: None).run()):
        await asyncio.sleep(5)
    cluster.settle()
    assert images(cluster) == ["v2"]


def test_the_update_starts_at_the_timeout() -> None:
    cluster = deployed(replicas=1)
    service = updated(cluster)
    cluster.pass_time(299)
    assert images(cluster) == ["v1"]
    cluster.pass_time(1.5)
    assert images(cluster) == ["v2"]
    assert not pre_pull_ended(cluster.tables, service, "too late")


@pytest.mark.parametrize(
    ("action", "state", "image"),
    [
        (FailureAction.PAUSE, UpdateState.PAUSED, "v1"),
        (FailureAction.ROLLBACK, UpdateState.ROLLBACK_COMPLETED, "v1"),
        (FailureAction.CONTINUE, UpdateState.COMPLETED, "v2"),
    ],
)
def test_a_failed_pull_takes_the_failure_action(
    action: FailureAction, state: UpdateState, image: str
) -> None:
    cluster = deployed(replicas=1)
    service = updated(cluster, failure_action=action)
    cluster.commit(*pre_pull_ended(cluster.tables, service, "n1: not found"))
    cluster.pass_time(60)
    assert (status_of(cluster), images(cluster)) == (state, [image])


def test_the_result_for_an_older_spec_is_ignored() -> None:
    cluster = deployed(replicas=1)
    older = updated(cluster)
    updated(cluster, "v3")
    assert not pre_pull_ended(cluster.tables, older)


@pytest.mark.parametrize("share", ["yes", "no"])
async def test_only_a_node_of_a_sharing_service_may_copy(share: str) -> None:
    cluster = deployed(replicas=1)
    service = updated(cluster, share=share)
    view = cluster.tables.view()
    key = (service.id, service.spec_version)
    [planned] = await planned_nodes(view, service, cluster.now)

    async def plan(_key: object) -> list[str]:
        return [planned]

    for node_id in view.nodes():
        if share == "yes" and node_id == planned:
            assert (await permitted_spec(view, plan, node_id, key)).spec.image == "v2"
        else:
            with pytest.raises(NotPermittedError):
                await permitted_spec(view, plan, node_id, key)


def test_credentials_go_only_to_their_registry() -> None:
    cluster = deployed(replicas=1)
    service = updated(cluster, "a.example/app")
    for registry, sent in (("a.example", "key"), ("b.example", "")):
        given = msgspec.structs.replace(service, registry_auth="key", registry=registry)
        assert credentials(cluster.tables, given) == sent


def test_the_current_and_the_previous_image_are_needed() -> None:
    cluster = deployed(replicas=1)
    for image in ("app:1", "app:2", "host:5000/app:3"):
        updated(cluster, image)
    assert needed(cluster.tables, {"app"}) == ["app:2", "host:5000/app:3"]


@pytest.mark.parametrize(
    ("image", "more"), [("app:1", ["app:1@sha256:b"]), ("app@sha256:a", []), ("sha256:a", [])]
)
def test_a_reported_digest_applies_only_to_a_tag(image: str, more: list[str]) -> None:
    cluster = deployed(replicas=1)
    service = updated(cluster, image)
    stored = cluster.tables.stored_spec(service.id, service.spec_version)
    assert list(references(msgspec.structs.replace(stored, digest="sha256:b"))) == [*more, image]


@pytest.mark.parametrize("label", [PRE_PULL, SHARE_IMAGE, PRUNE_IMAGES])
def test_a_bad_value_is_refused(label: str) -> None:
    with pytest.raises(InvalidArgumentError, match=label):
        check_settings({label: "100%"})
