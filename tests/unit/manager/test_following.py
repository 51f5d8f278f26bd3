"""When a followed tag is checked, which images are rejected, and which specs are refused."""

import pytest
from msgspec.structs import replace

from swarmd.api.writes.following import check_followable
from swarmd.errors import InvalidArgumentError
from swarmd.manager.following import checks, updates
from swarmd.manager.following.checks import MINUTE
from swarmd.model.names import BUILT, STACK_IMAGE_LABEL, tag_of
from swarmd.model.scheduling.schedule import check_schedule
from swarmd.model.service import Following, Service, StoredSpec
from swarmd.model.settings import FOLLOW_IMAGE, TIME_ZONE
from swarmd.model.spec import ContainerSpec, ServiceMode, ServiceSpec, TaskSpec
from swarmd.ports.registries import RegistryError
from swarmd.sim.fakes.chance import EPOCH as MIDNIGHT
from swarmd.store.tables import Tables


def make_spec(image, labels=None):
    template = TaskSpec(container_spec=ContainerSpec(image=image), force_update=0)
    return ServiceSpec(
        name="web",
        labels={FOLLOW_IMAGE: "@daily", **(labels or {})},
        task_template=template,
        mode=ServiceMode(),
    )


def make_service(digest="a", **state):
    following = Following(tag="app:1", schedule="@daily", since=1, latest="a", deployed=("a",))
    view = Tables()
    view.put_spec(StoredSpec(service_id="s", version=1, spec=make_spec(f"app:1@{digest}")))
    return view, Service(id="s", name="web", spec_version=1, following=replace(following, **state))


def at(minute):
    return MIDNIGHT + minute * MINUTE


@pytest.mark.parametrize(
    ("state", "checked", "now", "is_due"),
    [
        ({}, -600, -1, False),
        ({}, -600, 0, True),
        ({}, 0, 1, False),
        ({}, -600, 59, True),
        ({}, -600, 61, False),
        ({"since": at(1)}, -600, 2, False),
        ({"latest": ""}, 299, 300, True),
        ({"problem": "down"}, 0, 9, False),
        ({"problem": "down"}, 0, 10, True),
        ({"problem": "busy", "retry_at": at(5)}, -600, 4, False),
        ({"problem": "busy", "retry_at": at(5)}, 0, 5, True),
    ],
)
def test_when_a_check_is_due(state, checked, now, is_due):
    assert checks.is_due(*make_service(**state), at(checked), at(now)) is is_due


@pytest.mark.parametrize(
    ("state", "digest", "now", "is_pending"),
    [
        ({}, "b", 0, True),
        ({}, "b", 61, False),
        ({"rejected": ("b",)}, "b", 0, False),
        pytest.param({"deployed": ("b", "a")}, "b", 0, True, id="the publisher went back"),
        pytest.param({"deployed": ("b", "a"), "latest": "b"}, "b", 0, False, id="a user went back"),
    ],
)
def test_which_digest_becomes_an_update(state, digest, now, is_pending):
    (change,) = checks.record_digest(*make_service(**state), digest, at(now))
    assert bool(change.record.following.pending_since) is is_pending


def test_a_check_without_news_writes_nothing():
    assert checks.record_digest(*make_service(), "a", at(0)) == []


def test_an_update_does_not_begin_hours_late():
    (change,) = updates.advance(*make_service(latest="b", pending_since=at(0)), at(600))
    assert change.record.following.obstacle
    assert change.record.spec_version == 1


@pytest.mark.parametrize(("digest", "rejected"), [("a", "xbc"), ("b", "xc"), ("d", "x"), ("x", "")])
def test_a_return_to_an_image_rejects_the_later_ones(digest, rejected):
    (change,) = checks.track_spec(*make_service(digest, deployed=tuple("abc"), rejected=("x",)), 2)
    assert change.record.following.rejected == tuple(rejected)


@pytest.mark.parametrize(("pause_s", "minute"), [(-5, 1), (300, 5), (10**12, 1440)])
def test_a_pause_is_bounded(pause_s, minute):
    (change,) = checks.record_error(make_service()[1], RegistryError("busy", pause_s), at(0))
    assert change.record.following.retry_at == at(minute)


@pytest.mark.parametrize(
    ("image", "tag"),
    [
        ("r:5000/a", "r:5000/a:latest"),
        ("a:1@sha256:0", "a:1"),
        ("r:1/a@sha256:0", ""),
        ("sha256:0", ""),
    ],
)
def test_the_tag_of_an_image(image, tag):
    assert tag_of(image) == tag


@pytest.mark.parametrize(
    ("image", "labels", "message"),
    [
        (f"{BUILT}shop/web:1", {}, "swarmd builds"),
        ("app@sha256:0", {}, "no tag"),
        ("app:1@sha256:0", {STACK_IMAGE_LABEL: "app:1@sha256:0"}, "remove the digest"),
    ],
)
def test_an_image_that_cannot_change_is_refused(image, labels, message):
    with pytest.raises(InvalidArgumentError, match=message):
        check_followable(make_spec(image, labels))


def test_the_schedule_is_checked_and_may_have_a_time_zone():
    check_schedule({FOLLOW_IMAGE: "@daily", TIME_ZONE: "Europe/Berlin"}, is_job=False)
    with pytest.raises(InvalidArgumentError, match="nightly"):
        check_schedule({FOLLOW_IMAGE: "nightly"}, is_job=False)
