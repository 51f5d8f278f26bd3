"""What a limited caller may pull with a login of the swarm."""

import pytest

from swarmd.api.access.images import usable_login
from swarmd.dispatcher.swarm_logins import login_of
from swarmd.model.user import ROOT
from tests.unit.api.access.parts import Client, caller, spec

LOGINS = "POST /swarmd/logins"


def login(registry: str) -> dict[str, str]:
    return {"Registry": registry, "Username": "u", "Password": "p"}


def using(image: str, name: str = "shop_new") -> dict:
    return spec(name, container={"Image": image})


@pytest.mark.parametrize(
    ("scope", "image", "grant"),
    [
        ("r.test:5000", "r.test:5000/blog/app:1", "image=r.test:5000/blog/app"),
        ("https://R.test/v2/", "R.TEST/app@sha256:" + "a" * 64, "image=r.test/app"),
        ("docker.io/acme", "index.docker.io/acme/app", "image=docker.io/acme/app"),
        ("https://index.docker.io/v1/", "acme/app", "image=docker.io/acme/app"),
    ],
)
async def test_an_image_behind_a_login_needs_a_grant(
    root: Client, scope: str, image: str, grant: str
) -> None:
    await root.ok(LOGINS, login(scope))
    message = await root.of("deploy").refused("POST /services/create", using(image))
    assert f"the image {grant.removeprefix('image=')} needs the grant {grant}\n" in message
    view = root.api.cluster.view()
    given = caller(grants=grant[:-2] + "*")
    assert usable_login(view, caller().rights, image) is None
    assert usable_login(view, given.rights, image) is usable_login(view, ROOT, image) is not None
    await Client(root.api, given).ok("POST /services/create", using(image))


@pytest.mark.parametrize(
    ("scope", "image"),
    [
        ("docker.io", "postgres:17"),
        ("docker.io", "docker.io/library/cafe:1"),
        ("r.test/blog", "r.test/blogs/app"),
    ],
)
async def test_other_images_need_none(root: Client, scope: str, image: str) -> None:
    await root.ok(LOGINS, login(scope))
    await root.of("deploy").ok("POST /services/create", using(image))


async def test_a_spec_that_waits_for_a_login_does_not_get_it(root: Client) -> None:
    token = {"Name": "ci", "Digest": "a" * 64, "Lifetime": 10**15, "Role": "deploy"}
    await root.ok("POST /swarmd/tokens/create", token | {"Stacks": ["shop"]})
    await root.of("deploy").ok("POST /services/create", using("r.test/blog/app"))
    refusal = await root.ask(LOGINS, login("r.test"))
    assert refusal.status == 409
    assert "swarmd token update --grant-add image=r.test/blog/app ci" in refusal.text
    await root.ok("POST /swarmd/tokens/ci/update", {"Grants": ["image=r.test/blog/app"]})
    await root.ok(LOGINS, login("r.test"))


async def test_the_login_with_the_longest_path_is_used(root: Client) -> None:
    for scope in ("r.test/a/b", "r.test", "r.test/a"):
        await root.ok(LOGINS, login(scope))
    images = ("r.test/a/b:1", "r.test/a/bc", "r.test/ab")
    found = [login_of(root.api.cluster.view(), image).scope for image in images]
    assert found == ["r.test/a/b", "r.test/a", "r.test"]


@pytest.mark.parametrize(
    "body",
    [
        login("acme"),
        login("r.test/app:1"),
        login("r.test") | {"Password": ""},
        login("r.test") | {"Username": "a\nb"},
        login("r.test") | {"Program": "cloud"},
        {"Registry": "r.test", "Program": "a/b"},
    ],
)
async def test_a_malformed_login_is_refused(root: Client, body: object) -> None:
    assert (await root.ask(LOGINS, body)).status == 400
