"""A generated secret lasts as long as its data, whatever the command line does to the project."""

import json
import re
from pathlib import Path

import pytest

from swarmd.errors import PreconditionError
from swarmd.model.generators import JwtGenerator
from swarmd.sim.fakes.volumes import SimArchive
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from swarmd.sim.workloads.payloads import data_of
from swarmd.store.apply import restore
from swarmd.store.entry import Kind
from swarmd.store.find import find_newest
from swarmd.wire.backup import State
from swarmd.wire.packed import unpack
from tests.advice import find_commands
from tests.unit.advice.conftest import Site

pytestmark = pytest.mark.slow

UP = "up --pull never"
GENERATE = "x-swarmd-generate"


def write_project(mounts=("data:/d",), **secrets: object) -> None:
    """The database uses the first secret.  No `file` exists: those are for Docker Compose."""
    db = {"image": "busybox", "volumes": mounts, "secrets": list(secrets)[:1]}
    project = {
        "name": "blog",
        "services": {"db": db, "web": {"image": "busybox"}},
        "volumes": {"data": {}},
        "secrets": {name: {GENERATE: kind, "file": "dev.txt"} for name, kind in secrets.items()},
    }
    Path("compose.yaml").write_text(json.dumps(project))


class Blog:
    def __init__(self, site: Site) -> None:
        self.site = site
        self.user = site.user
        self.host = site.swarm.first

    def run(self, command: str, *, fails: bool = False) -> str:
        ran = self.user.run(self.host, f"swarmd {command}")
        assert bool(ran.code) == fails, ran
        return ran.out + ran.err

    def read(self, name: str = "pw") -> str | None:
        secret = find_newest(self.host.daemon.view(), Kind.SECRET, f"blog_{name}")
        return secret and data_of(secret).decode()

    def set_up_backups(self) -> None:
        self.site.swarm.loop.run_until_complete(set_up_backups(Client(self.site.world), self.host))
        self.user.wait(10)


@pytest.fixture
def blog(site: Site, monkeypatch: pytest.MonkeyPatch) -> Blog:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    write_project(pw="password")
    return Blog(site)


def test_it_outlasts_everything_but_its_volumes(blog: Blog) -> None:
    output = blog.run(UP)
    password = blog.read()
    assert re.fullmatch("[a-z0-9]{32}", password)
    output += blog.run(f"{UP} --dry-run")
    assert "Keeping generated secret blog_pw" in blog.run("down")
    assert "removed" in blog.run("stack history blog")
    assert "blog" not in blog.run("stack ls")
    for command in ("stack rollback blog 1", "stack rm --purge --detach=false blog", UP):
        output += blog.run(command)
    write_project()
    blog.run(f"{UP} --remove-orphans")
    write_project(pw="hex:8")
    assert "blog_pw keeps its value" in blog.run(UP)
    blog.site.stop(blog.host, power=True)
    blog.site.start(blog.host)
    for command in ("history", "stack history blog", "secret inspect blog_pw"):
        output += blog.run(command)
    assert password not in output
    assert blog.run("secret reveal blog_pw") == f"{password}\n"
    assert "secret blog_pw revealed" in blog.run("history")
    blog.run("down")
    blog.run("down --volumes")
    assert blog.read() is None


def test_a_rollback_to_before_the_secret_keeps_it(blog: Blog) -> None:
    write_project()
    blog.run(UP)
    write_project(pw="password")
    assert "a password in volume blog_data does not change" in blog.run(UP)
    password = blog.read()
    blog.run("stack rollback blog 1")
    assert blog.read() == password


def test_of_two_saved_plans_only_the_first_generates(blog: Blog) -> None:
    plans = [blog.user.run(blog.host, "swarmd stack plan -c compose.yaml blog") for _ in range(2)]
    first, second = (plan.out + plan.err for plan in plans)
    assert blog.read() is None
    blog.user.follow(blog.host, first)
    password = blog.read()
    assert password
    assert "out of date" in blog.user.refused(blog.host, find_commands(second)[0])
    assert blog.read() == password


@pytest.mark.parametrize("is_supplied", [True, False])
def test_a_volume_whose_password_is_gone_is_not_started(blog: Blog, is_supplied: bool) -> None:
    blog.run(UP)
    Path("former").write_text(password := blog.read())
    blog.run("down")
    blog.user.follow(blog.host, blog.run("secret rm blog_pw", fails=True))
    assert "volume blog_data may" in blog.run("stack deploy -c compose.yaml blog", fails=True)
    supply, generate = find_commands(blog.run(UP, fails=True), FILE="former")
    blog.user.ok(blog.host, supply if is_supplied else generate)
    blog.run(UP)
    blog.run("down")
    assert blog.read()
    assert (blog.read() == password) == is_supplied
    blog.run("secret reveal blog_pw", fails=is_supplied)


def test_only_an_update_by_name_replaces_the_value(blog: Blog) -> None:
    blog.run(UP)
    file = Path("compose.yaml")
    file.write_text(file.read_text().replace(GENERATE, "x-unknown-to-this-client"))
    Path("dev.txt").write_text("chosen")
    blog.user.follow(blog.host, blog.run(UP, fails=True), FILE="dev.txt")
    blog.run("down")
    assert blog.read() == "chosen"
    blog.run(UP)


def test_a_token_follows_its_key_and_claims(blog: Blog) -> None:
    for key, role in (("key", "anon"), ("key", "admin"), ("other", "admin")):
        write_project(api={"kind": "jwt", "key": key, "claims": {"role": role}}, **{key: "hex"})
        blog.run(f"{UP} db")
        expected = JwtGenerator(key, f'{{"role":"{role}"}}').sign(blog.read(key).encode())
        assert blog.read("api") == expected.decode()
    blog.run(f"{UP} --dry-run db")
    write_project(api="password")
    assert "another name" in blog.run(UP, fails=True)


@pytest.mark.parametrize("mount", ["./rows:/d", "/srv/rows:/d"])
@pytest.mark.parametrize("before", ["ps", "down"])
def test_it_stays_with_data_that_down_does_not_delete(blog: Blog, mount: str, before: str) -> None:
    write_project([mount], pw="password")
    blog.run(UP)
    blog.run(before)
    assert "data of the project may remain" in blog.run("down --volumes")
    assert blog.read()


def test_no_volume_is_backed_up_before_its_password(blog: Blog, monkeypatch) -> None:
    blog.set_up_backups()
    saved = []
    save = SimArchive.save
    is_full = True

    async def record(archive, repository, content, progress, *, host, **options):
        if is_full and host == "swarm":
            raise PreconditionError("no room")
        snapshot = await save(archive, repository, content, progress, host=host, **options)
        saved.append((host, content))
        return snapshot

    monkeypatch.setattr(SimArchive, "save", record)
    blog.run(UP)
    assert "secrets are in no backup" in blog.run("volume backup blog_db", fails=True)
    assert saved == []
    is_full = False
    blog.run("volume backup blog_db")
    assert [host for host, _ in saved[:2]] == ["swarm", "blog_db.1"]
    secret = find_newest(restore(unpack(saved[0][1], State).slices), Kind.SECRET, "blog_pw")
    assert secret.is_generated
    assert "backups of the volumes may need it" in blog.run("down --volumes")
    assert data_of(secret).decode() == blog.read()


@pytest.mark.parametrize(
    ("generator", "cause"),
    [
        ("pin", "unknown generator"),
        ("hex:0", "a length from 1"),
        ("jwt", "write a token as"),
        ({"kind": "jwt"}, "write a token as"),
        ({"kind": "jwt", "key": "pw"}, "name another secret"),
        (True, "must be a string"),
    ],
)
def test_a_bad_generator_is_refused_with_its_line(blog: Blog, generator, cause: str) -> None:
    write_project(pw=generator)
    assert re.search(f"compose.yaml:1.*{cause}", blog.run(UP, fails=True))
    assert not blog.host.daemon.view().services()
