"""Which services stay with `app`, whose new image may have migrated its volume."""

import pytest
from msgspec.structs import replace

from swarmd.model.names import BUILT, NAMESPACE_LABEL
from swarmd.model.settings import DEPENDS_ON
from swarmd.model.spec import ContainerSpec, Mount, ServiceSpec
from swarmd.stacks.partial_rollback import PartialRollback
from tests.unit.dispatcher.scene import Scene, migration, release

DATA = Mount(type="volume", source="shop_data", target="/data")
READ_ONLY = replace(DATA, read_only=True)
STACK = {NAMESPACE_LABEL: "shop"}


def make(
    image: str, *mounts: Mount, name: str = "other", after: str = "", env: str = ""
) -> ServiceSpec:
    container = ContainerSpec(image=image, mounts=mounts, env=(f"A={env}",))
    return release(
        image, 1, name=name, container_spec=container, labels=STACK | {DEPENDS_ON: after}
    )


def mount_folder(version: str) -> tuple[Mount, Mount]:
    return (
        replace(READ_ONLY, source="shop_dir.conf", target="/conf"),
        replace(READ_ONLY, source="shop_dir.conf..sent", target=f"/.swarmd/conf/{version}"),
    )


def select_kept(old: list[ServiceSpec], new: list[ServiceSpec], program: str = "app") -> set[str]:
    def make_app(tag: str) -> ServiceSpec:
        return make(f"{program}:{tag}", DATA, *mount_folder(tag), name="app", after="db")

    former = {spec.name: spec for spec in (make("db:1", name="db"), make_app("1"), *old)}
    scene = Scene(*former.values())
    after = Scene(*former.values())
    scene.ship(make_app("2"), *new)
    scene.pass_time(10)
    return PartialRollback(scene.tables, after.tables, "shop", scene.now).select_kept(["app"])


CASES = {
    "unrelated": (make("web:1"), make("web:2"), False),
    "the same program": (make("app:1"), make("bad"), True),
    "the same program, with only a new setting": (make("app:1"), make("app:1", env="2"), False),
    "a writer of its data": (make("web:1", DATA), make("bad", DATA), True),
    "a reader of its data": (make("web:1", READ_ONLY), make("bad", READ_ONLY), False),
    "a reader of its edited folder": (
        make("web:1", *mount_folder("1")),
        make("web:1", *mount_folder("2")),
        True,
    ),
    "a client of its database": (make("web:1", after="db"), make("bad", after="db"), True),
    "a working client": (make("web:1", after="app"), make("web:2", after="app"), True),
    "a failed client": (make("web:1", after="app"), make("bad", after="app"), False),
    "a working dependency": (make("db:1", name="db"), make("db:1", name="db", env="2"), True),
    "a failed dependency": (make("db:1", name="db"), make("bad", name="db"), False),
    "an added service": (make("web:1"), make("cache:1", name="cache"), True),
}


@pytest.mark.parametrize(("old", "new", "stays"), CASES.values(), ids=CASES)
def test_a_service_stays_if_it_is_tied(old: ServiceSpec, new: ServiceSpec, stays: bool) -> None:
    assert select_kept([old], [new]) == ({"app", new.name} if stays else {"app"})


def test_builds_stay_together() -> None:
    assert "other" in select_kept([make(f"{BUILT}shop/other:1")], [make("bad")], f"{BUILT}shop/app")


def test_no_former_image_returns_after_a_new_job() -> None:
    old = [migration("done1", "job", labels=STACK), make("web:1"), make("edge", name="edge")]
    new = [migration("done2", "job", labels=STACK), make("bad"), make("edge", name="edge", env="2")]
    assert select_kept(old, new) == {"app", "migrate", "other"}
