"""`swarmd protect --dry-run` says where a project stands, at once, and changes nothing."""

import pytest

from swarmd.client.http import Client
from swarmd.sim.fakes.volumes import Storage
from tests.unit.protection.conftest import DB, PROTECT, WEB, Blog

pytestmark = pytest.mark.slow


def show(blog: Blog, flags: str = "") -> str:
    """Run it, and check its time, its requests and the files."""
    call = Client.call
    files = {file: file.read_bytes() for file in blog.folder.rglob("*") if file.is_file()}

    def check_call(_client, method, path, query=None, headers=None, body=None):
        assert method == "GET" or path.endswith(("/protection/plan", "/keys/compare"))
        assert "secret-1" not in str(body)
        return call(method, path, query, headers, body)

    began = blog.world.loop.now
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Client, "call", check_call)
        patch.setenv("AWS_SECRET_ACCESS_KEY", "secret-1")
        said = blog.run(f"swarmd protect --dry-run {flags}")
    assert blog.world.loop.now - began < 4
    assert {file: file.read_bytes() for file in blog.folder.rglob("*") if file.is_file()} == files
    return said


def test_it_shows_the_plan_before_and_the_outcome_after(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    flags = PROTECT.removeprefix("swarmd protect")
    with monkeypatch.context() as patch:
        patch.setattr(Storage, "check_access", lambda *_: pytest.fail("it asks the bucket"))
        said = show(blog, flags)
    assert "has set nothing for blog" in said
    assert "Create the swarm's repository" in said
    assert "Move web from h3 to h2." in said
    assert not blog.view.secrets()

    blog.run(PROTECT)
    assert show(blog, "blog") == blog.run("swarmd protect")
    assert "To renew the keys" in show(blog, flags)
    assert "each go alone" in blog.run("swarmd protect --dry-run --off", 1)

    blog.world.storage.is_reachable = False
    assert "cannot be planned" not in show(blog)
    blog.stop(blog.find_host("db"), power=True)
    assert "not all hosts have answered" in show(blog)


def test_it_names_what_a_home_waits_for(one_host: Blog) -> None:
    blog = one_host
    blog.grow("worker")
    blog.deploy()
    blog.run(PROTECT)
    blog.lose(blog.find_host("db"))
    said = show(blog)
    assert "Not complete:\n  db and web: h2 is down" in said
    assert "A run cannot be planned now: h2 has the data" in said


def test_it_waits_for_no_deployment(one_host: Blog, monkeypatch: pytest.MonkeyPatch) -> None:
    blog = one_host
    blog.up(db=DB, web=WEB)
    monkeypatch.setattr("swarmd.api.extensions._protection._is_deploying", lambda *_: True)
    assert "the data of db is lost" in show(blog)
    assert "there is no stack or service" in blog.run("swarmd protect --dry-run shop", 1)
