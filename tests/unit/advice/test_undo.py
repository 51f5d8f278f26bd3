"""A protected project's data is saved before each new image, and goes back with the release."""

import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from swarmd.api.message import Request
from swarmd.api.writes.saves import advance_saves
from swarmd.model.deployment.rollout import SAVE_BEFORE_RELEASE
from swarmd.model.names import APP_RECORD_LABEL, NAMESPACE_LABEL
from swarmd.model.storage.saves import KEPT_SAVES, StackData, UndoState
from swarmd.model.storage.volumes import PROTECTED
from swarmd.model.user import Caller, Rights, UserRole
from swarmd.ports import Container
from swarmd.sim.fakes.engine_state import POOL_PATH
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from swarmd.sim.world import Machine
from swarmd.stacks.content import forked
from swarmd.store.saves import find_data, list_restorable
from swarmd.volumes.lookups import homes_of
from tests.advice import find_commands, terminal
from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.projects import UP, write_project
from tests.unit.advice.helpers.sources import edit
from tests.unit.daemon.swarm import CalmSwarm

pytestmark = pytest.mark.slow

UNDO = "swarmd stack rollback --with-data --no-resolve-image"
UPDATE = "swarmd service update -d --no-resolve-image"
MIRRORED = {"swarmd.mirror": "10s", "swarmd.failover-max-loss": "1m"}
DUMPED = {"swarmd.backup-command": "dump", "swarmd.restore-command": "load"}


class Blog(Site):
    """Each image of `web` leaves its name in the databases as it starts, as a migration would."""

    def begin(self, means: str) -> None:
        self.labels = {PROTECTED: "yes"} | (MIRRORED if "mirror" in means else {})
        self.labels |= DUMPED if "dump" in means else {}
        self.databases = ["db", "shop"] if "two" in means else ["db"]
        #: the images that have started on the data of a later one
        self.misfits: list[str] = []
        for machine in self.world.machines[1:]:
            self.join(machine, self.swarm.first, "worker")
        if "backup" in means:
            self.swarm.loop.run_until_complete(set_up_backups(Client(self.world), self.swarm.first))
        self.release(1)
        self.user.wait(30)
        self.write("before")
        self.world.on_act = self._migrate

    def _migrate(self, _machine: Machine, what: str, container: Container) -> None:
        if what == "start" and container.name.startswith("blog_web"):
            image = container.image.partition("@")[0]
            rows = (row for name in self.databases for row in self.read(name))
            self.misfits += [image for row in rows if row.startswith("app:") and row > image]
            if image != "app:1" and image not in self.read():
                self.write(image)

    def run(self, command: str, code: int = 0) -> str:
        ran = self.user.run(self.swarm.first, command)
        assert ran.code == code, ran.out + ran.err
        return ran.out + ran.err

    def declare(self, version: int, **web: object) -> None:
        deploy = {"labels": self.labels, "placement": {"constraints": ["node.role==worker"]}}
        homes = {name: {"volumes": [f"{name}:/d"], "deploy": deploy} for name in self.databases}
        write_project(**homes, web={"image": f"app:{version}", **web})
        edit(lambda project: project.update(volumes={"db": {}, "shop": {}, "new": {}}))

    def release(self, version: int, code: int = 0, **web: object) -> str:
        self.declare(version, **web)
        return self.run(f"{UP} --wait", code)

    @property
    def data(self) -> StackData:
        return find_data(self.swarm.first.daemon.view(), "blog")

    def find_home(self, name: str = "db") -> Machine:
        (node,) = homes_of(self.swarm.first.daemon.view(), f"blog_{name}", 1)
        return next(machine for machine in self.world.machines if machine.name == node.hostname)

    def write(self, row: str) -> None:
        for name in self.databases:
            engine = self.find_home(name).engine
            engine.directories[engine.locate(f"blog_{name}")] += (row,)

    def read(self, name: str = "db", volume: str = "") -> list[str]:
        engine = self.find_home(name).engine
        rows = engine.directories[engine.locate(volume or f"blog_{name}")]
        return [row for row in rows if not row.startswith(("start ", "end "))]

    def list_running(self, name: str) -> list[Container]:
        containers = (c for m in self.world.machines for c in m.engine.containers.values())
        return [c for c in containers if c.status == "running" and f"blog_{name}." in c.name]

    def list_saved(self) -> set[str]:
        paths = (path for m in self.world.machines for path in m.engine.directories)
        return {path.split("/")[3] for path in paths if path.startswith(f"{POOL_PATH}/saved/")}

    def expect(self, version: int, *rows: str) -> None:
        self.user.wait(30)
        assert [c.image.partition("@")[0] for c in self.list_running("web")] == [f"app:{version}"]
        for name in self.databases:
            assert (self.read(name), len(self.list_running(name))) == (["before", *rows], 1)
        assert self.misfits == []


@pytest.fixture
def blog(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch) -> Iterator[Blog]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    swarm = CalmSwarm()
    means = getattr(request, "param", "mirror")
    for machine in swarm.world.machines:
        machine.engine.has_pool = "mirror" in means or "pool" in means
        machine.engine.missed_events = 0
        machine.engine.images.update(("app:2", "app:3"))
    try:
        swarm.loop.run_until_complete(swarm.found())
        with terminal(swarm) as user:
            blog = Blog(user, tmp_path)
            blog.begin(means)
            yield blog
    finally:
        swarm.end()


def given(*means: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("blog", means, indirect=True)


@given("mirror", "backup", "dump backup", "pool", "two mirrors", "two backups")
def test_one_command_undoes_a_release_and_sets_the_later_writes_aside(blog: Blog) -> None:
    blog.release(2)
    blog.write("after")
    question = blog.run(f"{UNDO} blog", 1)
    assert "without all that was written to blog_db since its" in question
    assert "add --yes" in question
    assert "app:1" in blog.run(f"{UNDO} --dry-run blog", 2)
    blog.expect(2, "app:2", "after")
    printed = blog.run(f"{UNDO} --yes blog")
    assert blog.list_running("web")
    assert blog.list_running("db")
    blog.expect(1)
    (kept,) = re.findall(r"blog_db-before-\w+", printed)
    assert blog.read(volume=kept) == ["before", "app:2", "after"]
    blog.release(3)
    blog.expect(3, "app:3")


def undo_again(blog: Blog, printed: str) -> str:
    """Follow the advice with which an undo has ended."""
    return blog.run(
        f"{find_commands(printed.partition('To undo this')[2])[0]} --yes --no-resolve-image"
    )


@given("mirror", "backup", "dump backup", "pool", "two mirrors")
def test_an_undo_is_undone_with_all_that_it_has_set_aside(blog: Blog) -> None:
    blog.release(2)
    blog.write("after")
    printed = blog.run(f"{UNDO} --yes blog")
    blog.write("meanwhile")
    printed = undo_again(blog, printed)
    assert "to blog_db since its old copy of" in printed
    assert "may not agree" not in printed
    blog.expect(2, "app:2", "after")
    undo_again(blog, printed)
    blog.expect(1, "meanwhile")


def test_a_repeated_undo_brings_no_release_back_and_hides_no_rows(blog: Blog) -> None:
    blog.release(2)
    blog.write("after")
    first = blog.run(f"{UNDO} --yes blog")
    blog.write("meanwhile")
    assert find_commands(first)[-1] in blog.run(f"{UNDO} blog", 1)
    second = blog.run(f"{UNDO} --yes blog")
    blog.expect(1)
    blog.run(f"{UNDO} --yes blog")
    undo_again(blog, second)
    blog.expect(1, "meanwhile")
    undo_again(blog, first)
    blog.expect(2, "app:2", "after")
    assert "rollback to" in (history := blog.run("swarmd stack history blog"))
    assert "--with-data" not in history
    blog.lose(blog.find_home())
    blog.user.wait(60)
    blog.expect(2, "app:2", "after")


def test_the_saves_behind_which_an_undo_has_gone_stay(blog: Blog) -> None:
    blog.release(2)
    blog.release(3)
    printed = blog.run(f"{UNDO} -y blog 1")
    assert "returns to revision 1 " in blog.run(f"{UNDO} blog", 1)
    undo_again(blog, printed)
    blog.run(f"{UNDO} -y blog")
    blog.expect(2, "app:2")


@pytest.mark.parametrize("moves", [0, 1, 2])
def test_an_undo_that_has_moved_the_data_is_undone(blog: Blog, moves: int) -> None:
    blog.release(2)
    blog.run("swarmd volume move blog_db")
    blog.write("after")
    printed = blog.run(f"{UNDO} -y blog")
    for _ in range(moves):  # each arrival gives the old copy's name to other data
        blog.user.wait(30)
        blog.run("swarmd volume move blog_db")
    undo_again(blog, printed)
    blog.expect(2, "app:2", "after")


@given("mirror", "backup")
def test_no_undo_is_offered_whose_old_copy_was_removed(blog: Blog) -> None:
    blog.release(2)
    (advice,) = find_commands(blog.run(f"{UNDO} -y blog"))
    blog.user.wait(30)
    blog.run("swarmd volume rm --old-copies --force")
    database = blog.list_running("db")
    assert "is gone" in blog.run(f"{advice} --yes", 1)
    assert blog.list_running("db") == database
    assert list_restorable(blog.swarm.first.daemon.view(), "blog") == [1]


def test_an_old_copy_that_was_removed_by_hand_costs_no_data(blog: Blog) -> None:
    blog.release(2)
    printed = blog.run(f"{UNDO} -y blog")
    (kept,) = re.findall(r"blog_db-before-\w+", printed)
    del blog.find_home().engine.volumes[kept]
    (advice,) = find_commands(printed)
    assert "keeps its release and its data" in blog.run(f"{advice} --yes", 1)
    assert "is gone" in blog.run(advice, 1)
    blog.expect(1)


def test_the_question_names_each_service_that_loses_writes(blog: Blog) -> None:
    others = {
        "cache": {"image": "busybox", "volumes": ["db:/d:ro", "new:/n"]},
        "reader": {"image": "busybox", "volumes": ["db:/d:ro"]},
    }
    for version in (1, 2):
        blog.declare(version, volumes=["db:/d:ro", "shop:/uploads"])
        edit(lambda project: project["services"].update(others))
        blog.run(f"{UP} --wait")
    question = blog.run(f"{UNDO} blog", 1)
    assert "written to blog_cache, blog_db and blog_web since their snapshot of" in question


def fill_pool(blog: Blog) -> None:
    """The home's pool is full until it has deleted a save."""
    engine = blog.find_home().engine
    saved = blog.list_saved()
    engine.is_full = True
    blog.user.wait_until(lambda: blog.list_saved() != saved)
    engine.is_full = False


def test_a_save_that_was_deleted_for_room_is_offered_nowhere(blog: Blog) -> None:
    blog.release(2)
    blog.release(3)
    assert "--with-data blog 1" in blog.run(f"{UNDO} blog", 1)
    fill_pool(blog)
    assert 1 not in list_restorable(blog.swarm.first.daemon.view(), "blog")
    blog.user.wait(30)
    assert "--with-data blog 1" not in blog.run(f"{UNDO} blog", 1)
    assert "--with-data" not in blog.run("swarmd stack rollback --dry-run blog 1", 2)
    history = blog.run("swarmd stack history blog")
    assert re.search(r"WARNING \(revision 1\): .* was full, and has deleted", history)
    refusal = blog.run(f"{UNDO} -y blog 1", 1)
    assert "nothing was changed" in refusal
    (advice,) = find_commands(refusal)
    blog.run(f"{advice} --yes")
    blog.expect(2, "app:2")


@given("mirror backup")
@pytest.mark.parametrize("has_leader", [True, False])
def test_the_first_question_names_the_backup_for_a_deleted_save(blog: Blog, has_leader) -> None:
    blog.run("swarmd volume backup blog_db")
    blog.release(2)
    with pytest.MonkeyPatch.context() as patch:
        if not has_leader:
            patch.setattr("swarmd.peers.methods.REPORT_LOST_SAVES", "volumes.unknown")
        fill_pool(blog)
    blog.user.wait(30)
    assert "since its backup of" in blog.run(f"{UNDO} -y blog")
    blog.expect(1)


@given("mirror backup")
def test_a_backup_stands_in_for_a_snapshot_in_a_failed_pool(blog: Blog) -> None:
    blog.run("swarmd volume backup blog_db")
    blog.release(2)
    home = blog.find_home()
    blog.user.wait(30)
    home.engine.pool_fault = "read-only"
    blog.user.wait_until(lambda: blog.find_home() is not home, 120)
    blog.user.wait(30)
    printed = blog.run(f"{UNDO} -y blog")
    assert f"{home.name} cannot use its pool" in printed
    assert "since its backup of" in printed
    assert blog.read() == ["before"]


@given("mirror backup")
def test_no_undo_stops_a_stack_whose_pool_has_no_room_for_it(blog: Blog) -> None:
    blog.run("swarmd volume backup blog_db")
    blog.release(2)
    blog.find_home().engine.is_full = True
    blog.user.wait(15)
    database = blog.list_running("db")
    assert "is full" in blog.run(f"{UNDO} -y blog", 1)
    assert blog.list_running("db") == database


def test_only_a_new_image_takes_a_snapshot_which_stops_nothing(blog: Blog) -> None:
    database = blog.list_running("db")
    blog.release(1, environment={"A": "b"})
    blog.run("swarmd service scale -d blog_web=2")
    assert "no data from before a release" in blog.run(f"{UNDO} -y blog", 1)
    blog.user.wait(15)
    blog.run(f"{UPDATE} --image app:2 blog_web")
    blog.user.wait(1)
    assert (len(blog.data.saves), blog.list_running("db")) == (1, database)


def fail_releases(blog: Blog, *versions: int, **web: object) -> list[str]:
    """Release images that crash, and return the ways back that the last `up` offers."""

    def crash(machine: Machine, what: str, container: Container) -> None:
        blog._migrate(machine, what, container)
        if what == "start" and container.image.startswith(("app:2", "app:3")):
            blog.swarm.loop.call_later(1, machine.engine.exited, container.id, 1)

    blog.release(1, volumes=["db:/d"], **web)
    blog.world.on_act = crash
    for version in versions:
        failure = blog.release(version, 1, volumes=["db:/d", "new:/n"], **web)
    assert "app:2" in blog.read(), "nothing restores data by itself"
    assert "loses no writes" in failure
    assert "sets aside all that was written to db and web since their" in failure
    return [command for command in find_commands(failure) if "rollback" in command]


@given("mirror", "backup")
def test_the_advice_of_a_failed_release_with_a_new_volume_undoes_it(blog: Blog) -> None:
    _, with_data = fail_releases(blog, 2)
    blog.run(f"{with_data} --yes")
    blog.expect(1)


def test_the_first_way_back_from_a_failed_release_loses_no_writes(blog: Blog) -> None:
    plain, _ = fail_releases(blog, 2)
    blog.write("after")
    assert "The data stays as it is" in blog.run(plain)
    assert blog.misfits.pop() == "app:1"
    blog.expect(1, "app:2", "after")


@pytest.mark.parametrize("web", [{}, {"deploy": {"update_config": {"failure_action": "pause"}}}])
def test_the_way_back_from_a_failed_fix_leads_to_what_has_worked(blog: Blog, web) -> None:
    _, with_data = fail_releases(blog, 2, 3, **web)
    blog.run(f"{with_data} --yes")
    blog.expect(1)


def test_the_data_can_follow_a_plain_rollback(blog: Blog) -> None:
    blog.release(2)
    blog.run("swarmd stack rollback blog")
    assert blog.misfits.pop() == "app:1"
    assert "Nothing had to change" not in blog.run(f"{UNDO} -y blog")
    blog.expect(1)


def test_saves_are_bounded_and_end_with_the_volumes(blog: Blog) -> None:
    for version in range(2, 9):
        blog.release(version)
    blog.user.wait(10)
    assert len(blog.list_saved()) == KEPT_SAVES
    assert find_commands(blog.run(f"{UNDO} -y blog 2", 1)) == [
        f"swarmd stack rollback --with-data blog {number}" for number in (7, 6, 5, 4, 1)
    ]
    assert "revisions 1, 4, 5, 6 can come back" in blog.run(f"{UNDO} blog", 1)
    blog.run(f"{UNDO} -y blog 1")
    blog.expect(1)
    assert len(blog.list_saved()) <= KEPT_SAVES
    blog.run("swarmd down --volumes --yes")
    blog.user.wait(90)
    assert blog.list_saved() == set()


@given("mirror", "dump backup")
def test_a_release_after_down_is_saved_too(blog: Blog) -> None:
    blog.run("swarmd down")
    blog.user.wait(30)
    blog.release(2)
    blog.run(f"{UNDO} -y blog")
    blog.expect(1)


def test_after_a_move_the_data_returns_to_its_snapshot(blog: Blog) -> None:
    home = blog.find_home()
    blog.release(2)
    blog.run("swarmd volume move blog_db")
    assert f"blog_db.1 returns to {home.name}" in blog.run(f"{UNDO} -y blog")
    blog.expect(1)
    blog.lose(home)
    blog.user.wait(60)
    blog.expect(1)


def test_after_a_failover_the_snapshot_needs_its_host(blog: Blog) -> None:
    blog.release(2)
    blog.user.wait(30)
    blog.lose(home := blog.find_home())
    blog.user.wait(60)
    assert "out of reach" in blog.run(f"{UNDO} -y blog", 1)
    blog.expect(2, "app:2")
    blog.start(home)
    blog.user.wait(30)
    blog.run(f"{UNDO} -y blog")
    blog.expect(1)


@given("mirror backup")
def test_a_backup_stands_in_for_a_lost_snapshot(blog: Blog) -> None:
    blog.run("swarmd volume backup blog_db")
    blog.release(2)
    blog.run("swarmd volume backup blog_db")
    blog.lose(blog.find_home())
    blog.user.wait(60)
    assert "since its backup of" in blog.run(f"{UNDO} -y blog")
    blog.expect(1)


@pytest.mark.parametrize("delay_s", [0, 1])
@pytest.mark.parametrize("victim", ["leader", "home"])
def test_the_swarm_finishes_alone_in_spite_of_a_restart(blog: Blog, victim, delay_s) -> None:
    blog.release(2)
    machine = blog.swarm.first if victim == "leader" else blog.find_home()
    blog.run(f"{UNDO} -y --detach blog")
    assert "is being rolled back" in blog.run(f"{UPDATE} --image app:2 blog_web", 1)
    blog.user.wait(delay_s)
    blog.stop(machine)
    blog.start(machine)
    blog.expect(1)


@given("two mirrors")
def test_if_one_home_cannot_go_back_none_does(blog: Blog) -> None:
    blog.release(2)
    (lost,) = (home for home in blog.data.saves[0].homes if home.service == "blog_shop")
    directories = blog.find_home("shop").engine.directories
    for path in [path for path in directories if lost.snapshot in path]:
        del directories[path]
    assert "keeps its release and its data" in blog.run(f"{UNDO} -y blog", 1)
    assert "is gone" in blog.run(f"{UNDO} --dry-run blog", 1)
    blog.expect(2, "app:2")


def test_after_a_broken_switch_nothing_starts_until_the_undo_is_repeated(blog: Blog) -> None:
    async def fail(*_args: object) -> None:
        raise OSError("the disk fails")

    blog.release(2)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("swarmd.volumes.local.LocalVolumes.switch", fail)
        blog.run(f"{UNDO} -y --detach blog")
        blog.user.wait(30)
        blog.run("swarmd volume cancel blog_db.1")
        blog.user.wait(10)
    assert (blog.data.undo.state, blog.list_running("web")) == (UndoState.STUCK, [])
    (advice,) = find_commands(blog.run("swarmd start web", 1))
    assert not find_commands(blog.run(f"{advice} --yes")), "it may have set aside a mix"
    blog.expect(1)


@given("backup")
@pytest.mark.parametrize("remedy", ["repair", "label"])
@pytest.mark.parametrize("web", [{}, {"deploy": {"update_config": {"failure_action": "pause"}}}])
def test_no_new_image_starts_if_the_save_fails(blog: Blog, remedy, web, monkeypatch) -> None:
    async def fail(*_args: object) -> None:
        raise OSError("the repository is away")

    with monkeypatch.context() as patch:
        patch.setattr("swarmd.volumes.steps.Step._back_up", fail)
        failure = blog.release(2, 1, **web)
        assert "the repository is away" in failure
        assert f"{SAVE_BEFORE_RELEASE}=no" in failure
        blog.expect(1)
        if remedy == "label":
            blog.labels[SAVE_BEFORE_RELEASE] = "no"
        else:
            patch.undo()
        blog.release(2, **web)
    blog.expect(2, "app:2")
    assert len(blog.data.saves) == (remedy == "repair")


@given("backup")
def test_a_slow_backup_misses_no_deadline(blog: Blog) -> None:
    blog.find_home().engine.copy_s = 150
    began = blog.swarm.loop.now
    printed = blog.release(2, deploy={"labels": {"swarmd.progress-deadline": "20s"}})
    assert "waiting for the data to be saved" in printed
    assert blog.swarm.loop.now - began > 60
    blog.expect(2, "app:2")


@given("backup")
def test_an_app_is_saved_and_an_ordinary_project_is_not(blog: Blog) -> None:
    blog.run(f"{UPDATE} --label-add {PROTECTED}= blog_db")
    blog.run(f"{UPDATE} --image app:2 blog_web")
    blog.expect(2, "app:2")
    assert blog.data.saves == ()
    labels = f"-l {APP_RECORD_LABEL}=yes -l {NAMESPACE_LABEL}=blog"
    blog.user.ok(blog.swarm.first, f"swarmd config create {labels} blog_swarmd-app -", "{}")
    blog.run(f"{UPDATE} --image app:3 blog_web")
    blog.expect(3, "app:2", "app:3")
    blog.run(f"{UNDO} -y blog")
    blog.expect(2, "app:2")


@given("backup")
def test_a_followed_tag_stops_the_database_once_and_stays_undone(blog: Blog) -> None:
    blog.world.registry.push("postgres:16")
    blog.run(f"{UPDATE} --backup @yearly --follow-image '* * * * *' blog_db")
    blog.run("swarmd service update -d --pull-policy always --image postgres:16 blog_db")
    blog.user.wait(40)
    (old,) = blog.list_running("db")
    backups = sum("blog_db" in saved for saved in blog.world.storage.contents.values())
    blog.world.registry.push("postgres:16")
    blog.user.wait(130)
    assert blog.list_running("db")[0].image != old.image
    assert sum("blog_db" in s for s in blog.world.storage.contents.values()) == backups + 1
    blog.write("after")
    blog.run(f"{UNDO} -y blog")
    blog.user.wait(70)
    blog.expect(1)
    assert blog.list_running("db")[0].image == old.image


def test_the_default_skips_no_release(blog: Blog) -> None:
    blog.release(2)
    blog.labels[SAVE_BEFORE_RELEASE] = "no"
    blog.release(3)
    assert "nothing was saved before the last release" in blog.run(f"{UNDO} -y blog", 1)


def test_the_default_skips_no_rebuilt_image(blog: Blog) -> None:
    blog.release(2)
    blog.run(f"{UPDATE} --label-add {SAVE_BEFORE_RELEASE}=no --force blog_web")
    assert "nothing was saved before the last release" in blog.run(f"{UNDO} -y blog", 1)


@given("pool")
def test_a_volume_that_the_save_lacks_keeps_its_files(blog: Blog) -> None:
    worker = {"image": "busybox", "volumes": ["db:/d", "new:/n"]}
    edit(lambda project: project["services"].update(worker=worker))
    blog.run(f"{UP} --wait")
    engine = blog.find_home().engine
    engine.directories[engine.locate("blog_new")] += ("a file",)
    blog.release(2)
    for path in [path for path in engine.directories if re.search("/saved/.*/blog_new/", path)]:
        del engine.directories[path]
    assert "blog_new was not saved, and stays" in blog.run(f"{UNDO} -y blog")
    assert blog.read(volume="blog_new") == ["a file"]


def test_only_a_token_that_deploys_the_stack_undoes_its_release(blog: Blog, monkeypatch) -> None:
    blog.release(2)

    def undo_as(role: UserRole, stack: str, code: int) -> str:
        rights = Rights(role=role, stacks=(stack,), grants=("managers",))
        caller = Caller(name="ci", rights=rights)
        monkeypatch.setattr("tests.advice.Request", partial(Request, caller=caller))
        return blog.run(f"{UNDO} --yes blog", code)

    assert "you are limited to shop" in undo_as(UserRole.DEPLOY, "shop", 1)
    assert "needs the role deploy" in undo_as(UserRole.OPERATE, "blog", 1)
    blog.expect(2, "app:2")
    undo_as(UserRole.DEPLOY, "blog", 0)
    blog.expect(1)


def test_a_save_is_given_up_after_a_week(blog: Blog) -> None:
    blog.release(2)
    view = blog.swarm.first.daemon.view()
    (save,) = blog.data.saves
    end = save.since + 7 * 24 * 3600 * 10**9
    assert advance_saves(view, end - 1) == []
    assert find_data(forked(view, advance_saves(view, end), end), "blog").saves == ()


def test_an_undo_on_a_reverted_disk_leaves_the_mirror_its_writes(blog: Blog) -> None:
    blog.release(2)
    blog.user.wait(30)
    home = blog.find_home()
    image = dict(home.engine.directories)
    blog.write("paid")
    blog.user.wait(30)
    blog.stop(home, power=True)
    home.engine.directories = dict(image)
    blog.start(home)
    blog.user.wait(30)
    assert "blog_db.1 has older data than its mirror" in blog.run("swarmd status", 1)
    (target,) = (machine for machine in blog.world.machines[1:] if machine is not home)
    blog.stop(target)  # so it does not see the mirror end, only its next snapshot
    blog.user.wait(30)
    blog.run(f"{UNDO} --yes blog")
    blog.start(target)
    blog.user.wait(60)
    blog.expect(1)
    copies = (rows for m in blog.world.machines for rows in m.engine.directories.values())
    assert any("paid" in rows for rows in copies)
    (mirror,) = blog.swarm.first.daemon.view().mirrors().values()
    assert not any(path.endswith(mirror.copy.volume_ids) for path in image)
