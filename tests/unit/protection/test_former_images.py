"""No deployment takes data back to an image that it has left, unless it warns of that."""

from pathlib import Path

import pytest

from tests.sim.commands import ways
from tests.unit.advice.helpers.chores import do
from tests.unit.protection.conftest import Blog

pytestmark = pytest.mark.slow

OLD = "registry.test/store:1"
NEW = "registry.test/store:2"
WARNING = "goes back to its former image store:1, but"
RISK = "has started the new image store:2 on"


def write(blog: Blog, image: str, name: str = "db", title: str = "Monday", **keys: object) -> None:
    db = {"image": image, "volumes": ["data:/data"], "restart": "always", **keys}
    blog.write_file(**{name: db, "web": {"environment": {"TITLE": title}, "restart": "always"}})


def read_image(blog: Blog) -> str:
    return blog.view.spec(blog.view.service_named("blog_db")).image.partition("@")[0]


def deploy(blog: Blog, way: str) -> str:
    """All that the user is told."""
    blog.user.turn_to(blog.swarm.first)
    if way == "app":
        ran = ways.install(
            "blog", lambda line: blog.user.run(blog.swarm.first, f"swarmd {line}"), ""
        )
    elif way in ("upload", "push"):
        ran = getattr(ways, way)("blog")
    else:
        ran = blog.user.run(blog.swarm.first, f"swarmd {way}")
    blog.user.wait(30)
    return ran.out + ran.err


@pytest.fixture
def shop(one_host: Blog) -> Blog:
    for image in (OLD, NEW, "busybox:latest"):
        one_host.world.registry.push(image)
    return one_host


def update_by_hand(blog: Blog, **keys: object) -> None:
    write(blog, OLD, **keys)
    blog.run("swarmd up")
    blog.run(f"swarmd service update --image {NEW} blog_db")


@pytest.mark.parametrize("policy", ["missing", "always"])
def test_an_image_that_was_set_by_hand_stays(shop: Blog, policy: str) -> None:
    update_by_hand(shop, pull_policy=policy)
    text = Path("compose.yaml").read_text().replace("Monday", "Tuesday")
    shown = [do(shop, "edit", texts={"compose.yaml": text}), do(shop, "pull")]
    write(shop, OLD, title="Tuesday", pull_policy=policy)
    for said in (*map(str, shown), shop.run("swarmd up")):
        assert "keeps store:2, which was set by hand" in said
        assert "newer" not in said
    assert read_image(shop) == NEW


def test_a_digest_of_the_files_untagged_name_was_not_set_by_hand(shop: Blog) -> None:
    """A take-over deploys such a reference."""
    name = "registry.test/store"
    shop.world.registry.push(f"{name}:latest")
    write(shop, name)
    shop.run("swarmd up")
    digest = shop.world.registry.tags[f"{name}:latest"]
    shop.run(f"swarmd service update --no-resolve-image --image {name}@{digest} blog_db")
    assert "set by hand" not in shop.run("swarmd up")


def test_the_flag_returns_to_the_files_image_with_a_warning(shop: Blog) -> None:
    update_by_hand(shop)
    assert WARNING in shop.run("swarmd up --pull always --dry-run", 2)
    said = shop.run("swarmd up --pull always")
    assert said.count(RISK) == 1
    assert read_image(shop) == OLD


@pytest.mark.parametrize(
    "way",
    [
        "up",
        "up --dry-run",
        "upload",
        "push",
        "app",
        "stack plan -c compose.yaml blog",
        "stack deploy -d -c compose.yaml blog",
        f"service update -d --image {OLD} blog_db",
    ],
)
def test_each_way_warns_of_a_former_image(shop: Blog, way: str) -> None:
    for image in (OLD, NEW):
        write(shop, image)
        assert "former image" not in deploy(shop, "app" if way == "app" else "up")
    write(shop, OLD)
    said = deploy(shop, way)
    assert WARNING in said
    assert RISK in said
    if way == "push":
        assert read_image(shop) == NEW
        assert ways.push("blog", is_approved=True).code == 0
        assert read_image(shop) == OLD


def test_the_consoles_edit_lists_it_among_the_risks(shop: Blog) -> None:
    for image in (OLD, NEW):
        write(shop, image)
        shop.run("swarmd up")
    text = Path("compose.yaml").read_text().replace(NEW, OLD)
    assert any(WARNING in risk for risk in do(shop, "edit", texts={"compose.yaml": text})["risks"])


@pytest.mark.parametrize(
    ("down", "name", "is_warned"),
    [("down", "db", True), ("stop", "sql", True), ("down --volumes --yes", "db", False)],
)
def test_the_data_counts_and_not_the_service(shop: Blog, down, name, is_warned) -> None:
    update_by_hand(shop)
    shop.run(f"swarmd {down}")
    write(shop, OLD, name)
    assert (WARNING in shop.run("swarmd up --remove-orphans --pull always")) is is_warned


@pytest.mark.parametrize(("down", "image"), [("down", NEW), ("down --volumes --yes", OLD)])
def test_an_image_that_was_set_by_hand_lasts_as_long_as_the_data(shop: Blog, down, image) -> None:
    update_by_hand(shop)
    shop.run(f"swarmd {down}")
    for _ in range(2):
        assert "former image" not in shop.run("swarmd up")
        assert read_image(shop) == image


def test_a_tag_that_was_moved_back_is_not_called_newer(shop: Blog) -> None:
    registry = shop.world.registry
    first = registry.tags[OLD]
    write(shop, OLD)
    shop.run("swarmd up")
    registry.push(OLD)
    assert "former image" not in shop.run("swarmd up --pull always")
    registry.tags[OLD] = first
    shop.run("swarmd pull")
    said = shop.run("swarmd up")
    assert WARNING in said
    assert "newer" not in said


def test_a_second_attempt_and_a_service_without_data_get_no_warning(shop: Blog) -> None:
    for image in (OLD, NEW):
        write(shop, image)
        shop.run("swarmd up")
    shop.run("swarmd stack rollback blog")
    assert "former image" not in shop.run("swarmd up")
    for image in (NEW, OLD):
        write(shop, image, volumes=[])
        assert "former image" not in shop.run("swarmd up")
