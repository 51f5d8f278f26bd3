"""Which index is a new image on nodes of two platforms, and which services wait for each other."""

import pytest
from msgspec.structs import replace

from swarmd.engine.archive import digest_of
from swarmd.manager.following import checks, updates
from swarmd.manager.following.checks import MINUTE, WINDOW
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import FOLLOW_IMAGE, STICKY
from swarmd.model.spec import Placement, Platform
from swarmd.ports.registries import Manifest
from tests.unit.dispatcher.scene import Scene, migration, release

OLD, BAD, NEW = (digest_of(name) for name in (b"old", b"bad", b"new"))
IMAGE = f"app:1@{OLD}"
LABELS = {FOLLOW_IMAGE: "* * * * *", NAMESPACE_LABEL: "shop"}


def make_index(text):
    """From text such as `amd64=a arm64=b`."""
    entries = (entry.split("=") for entry in text.split())
    return [Manifest(f"linux/{platform}", digest) for platform, digest in entries]


def advance(scene, name="web", after=0):
    scene.commit(*updates.advance(scene.tables, scene.service(name), scene.now + after))
    return scene.service(name).following


def check(scene, name="web", rejected=(), **indexes):
    advance(scene, name)
    service = scene.service(name)
    service = replace(service, following=replace(service.following, rejected=rejected))
    found = {digest_of(key.encode()): make_index(text) for key, text in indexes.items()}
    scene.commit(*checks.record_digest(scene.tables, service, NEW, scene.now + MINUTE, found))
    return scene.service(name).following


def make_mixed(architecture="aarch64", **parts):
    scene = Scene(release(IMAGE, 1, **{"labels": LABELS, **parts}))
    node = scene.add_node("n9")
    platform = Platform(os="linux", architecture=architecture)
    scene.change_node("n9", description=replace(node.description, platform=platform))
    return scene


@pytest.mark.parametrize(
    ("new", "is_pending", "obstacle"),
    [
        ("amd64=a1 arm64=b1 s390x=c2", False, ""),
        ("amd64=a1 arm64=b2", True, ""),
        ("amd64=a3 arm64=b1", True, ""),
        ("amd64=a1 amd64=zstd arm64=b1", True, ""),
        ("amd64=a2 arm64=b1 s390x=c2", False, ""),
        ("amd64=a2 arm64=b2", False, "the tag's image for linux/amd64 was taken back"),
        ("amd64=a3", False, "the tag has no image for linux/arm64 now"),
    ],
)
def test_which_index_becomes_an_update(new, is_pending, obstacle):
    indexes = {"old": "amd64=a1 arm64=b1", "bad": "amd64=a2 arm64=b1", "new": new}
    state = check(make_mixed(), rejected=(BAD,), **indexes)
    assert (bool(state.pending_since), state.obstacle.partition(":")[0]) == (is_pending, obstacle)


@pytest.mark.parametrize(
    "parts",
    [
        {"placement": Placement(constraints=("node.id!=n9",))},
        {"labels": LABELS | {STICKY: "yes"}},
    ],
)
def test_a_node_on_which_it_cannot_run_does_not_count(parts):
    assert not check(make_mixed(**parts), old="amd64=a arm64=b", new="amd64=a").is_offered


def test_a_platform_that_the_image_has_never_had_is_not_needed():
    assert check(make_mixed(), old="amd64=a1", new="amd64=a2").pending_since


def test_an_arm_node_takes_the_best_variant():
    indexes = {"old": "amd64=a arm/v7=b arm/v6=c1", "new": "amd64=a arm/v7=b arm/v6=c2"}
    assert not check(make_mixed("armv7l"), **indexes).is_offered
    assert check(make_mixed("armv6l"), **indexes).is_offered


@pytest.mark.parametrize(("stack", "waits"), [("shop", True), ("other", False)])
def test_a_service_of_its_stack_that_is_never_due_holds_it_up(stack, waits):
    labels = {FOLLOW_IMAGE: "@yearly", NAMESPACE_LABEL: stack}
    worker = release(f"docker.io/library/{IMAGE}", name="worker", labels=labels)
    scene = Scene(release(IMAGE, labels=LABELS), worker)
    advance(scene, "worker")
    check(scene)
    assert bool(advance(scene).pending_since) is waits
    assert ("worker was not due" in advance(scene, after=WINDOW + MINUTE).obstacle) is waits


@pytest.mark.parametrize("after", ["", "migrate:completed"])
def test_a_job_runs_again_only_as_a_migration(after):
    web = release(f"done:1@{OLD}", after=after)
    job = migration(web.image, "job", labels=LABELS)
    scene = Scene(job, replace(web, labels=LABELS | web.labels))
    for name in ("migrate", "web"):
        check(scene, name)
    advance(scene, "migrate")
    assert ("would run migrate again" in scene.service().following.obstacle) == (not after)
