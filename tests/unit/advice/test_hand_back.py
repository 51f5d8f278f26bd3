"""A project moves in and out on simulated hosts.  Whichever side runs has every row, and runs alone."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmd.errors import EngineError, ProgramError
from swarmd.model.names import BUILT
from swarmd.ports.compose import ComposeMount
from swarmd.ports.meters import DiskSpace
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.fakes.volumes import SimVolumeFiles
from tests.advice import find_commands, find_host_commands
from tests.unit.advice.compose_blog import (
    ANONYMOUS,
    ID,
    IMAGE_ID,
    SOURCES,
    TAKE_OVER,
    VOLUMES,
    Blog,
    LaptopDied,
    fail,
    list_problems,
    read_rows,
)
from tests.unit.advice.conftest import Site

pytestmark = pytest.mark.slow

HAND_BACK = "swarmd down --hand-back"


class MovingBlog(Blog):
    """Its tasks write rows too."""

    def __init__(self, site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
        self.sides: list[set[str]] = []
        super().__init__(site, monkeypatch)
        self.other = site.swarm.third
        site.join(self.other, self.manager, "worker")
        self.other.engine.images.add(IMAGE_ID)

    def ok(self, command: str) -> str:
        return self.user.ok(self.manager, command)

    def refused(self, command: str) -> str:
        return self.user.refused(self.manager, command)

    def list_running(self) -> list[tuple[str, object]]:
        return [
            ("compose" if container.id == ID else "swarm", host.engine)
            for host in self.site.world.machines
            for container in host.engine.containers.values()
            if container.status == "running" and container.id != "run"  # a one-off writes no rows
        ]

    def _write_row(self) -> None:
        self.sides.append({side for side, _ in self.list_running()})
        for side, engine in self.list_running():
            if side == "swarm":
                self.rows += (f"row {len(self.rows)}",)
                for name in VOLUMES:
                    engine.directories[engine.locate(name)] += self.rows[-1:]
        super()._write_row()

    def check_runs_under(self, expected: str) -> None:
        self.user.wait_until(lambda: [side for side, _ in self.list_running()] == [expected], 90)
        self.user.wait(2)
        ((side, engine),) = self.list_running()
        for path in self._paths if side == "compose" else map(engine.locate, VOLUMES):
            assert read_rows(engine, path) == self.rows, path
        assert {"compose", "swarm"} not in self.sides
        assert bool(self.manager.daemon.view().services()) == (expected == "swarm")

    def check_is_tidy(self) -> None:
        self.user.wait_until(
            lambda: not any("incoming" in path for path in self.engine.directories)
        )

    def move_in(self, place: str = "h2") -> None:
        self.ok(TAKE_OVER)
        if place != "h2":
            self.ok(f"swarmd volume move blog_db {place}")
        self.check_runs_under("swarm")

    def start_by_hand(self) -> None:
        self.engine.missed_events = 0
        self.site.swarm.loop.call_soon(self.engine.started, self.engine.containers[ID])
        self.user.wait(3)


@pytest.fixture
def blog(site: Site, monkeypatch: pytest.MonkeyPatch) -> MovingBlog:
    return MovingBlog(site, monkeypatch)


@pytest.mark.parametrize("place", ["h2", "h3"])
def test_a_project_moves_out_and_in_again(blog: MovingBlog, place: str) -> None:
    for _ in range(2):
        blog.move_in(place)
        stale = blog.engine.directories[SOURCES["/media"]]
        output = blog.ok(HAND_BACK)
        blog.check_runs_under("compose")
        kept = max(path for path in blog.engine.directories if "/media-before-" in path)
        assert (blog.engine.directories[kept], kept in output) == (stale, True)
        assert blog.engine.restart_policies[ID] == ("on-failure", 3)
        assert list_problems(blog) == []
        blog.check_is_tidy()
        for command in ("swarmd up", "swarmd run db true", "swarmd stack rollback blog"):
            assert find_commands(blog.refused(command)) == ["swarmd up --take-over"]
        create = "swarmd service create -d -l com.docker.stack.namespace=blog busybox"
        assert "Docker Compose has the data" in blog.refused(create)
        blog.user.run(blog.manager, "swarmd volume rm --old-copies")
        assert "was handed back already" in blog.refused(HAND_BACK)
        blog.check_runs_under("compose")
    blog.move_in()
    assert "Nothing had to change" in blog.ok("swarmd up")


def test_the_advice_of_a_plain_down_returns_the_data(blog: MovingBlog) -> None:
    blog.move_in("h3")
    Path("compose.yaml").unlink()
    output = blog.ok("swarmd down -p blog")
    assert "/cache of db" in output
    assert "/media of db" in output
    blog.write_file()
    blog.ok(find_commands(output)[1])
    blog.check_runs_under("compose")


@pytest.mark.parametrize("stage", ["copying", "stopping"])
def test_both_directions_end_with_ctrl_c_and_outlast_the_laptop(
    blog: MovingBlog, stage: str
) -> None:
    for command, old, new in ((TAKE_OVER, "compose", "swarm"), (HAND_BACK, "swarm", "compose")):
        blog.after(stage, lambda: fail(KeyboardInterrupt))
        assert blog.user.run(blog.manager, command).code == 130
        blog.check_runs_under(old)
        blog.check_is_tidy()
        blog.after(stage, lambda: fail(LaptopDied))
        with pytest.raises(LaptopDied):
            blog.user.run(blog.manager, command)
        blog.check_runs_under(new)
    assert not blog.manager.daemon.view().plans()


@pytest.mark.parametrize("stage", ["copying", "stopping", "switching", "starting"])
@pytest.mark.parametrize("victim", ["manager", "host", "other"])
def test_a_power_cut_leaves_one_side_with_all_rows(
    blog: MovingBlog, victim: str, stage: str
) -> None:
    def cut_power() -> None:
        blog.site.stop(getattr(blog, victim), power=True)
        blog.site.start(getattr(blog, victim))

    blog.move_in("h3")
    blog.after(stage, cut_power)
    if blog.user.run(blog.manager, HAND_BACK).code:
        blog.check_runs_under("swarm")
        blog.check_is_tidy()
        blog.ok(HAND_BACK)
    blog.check_runs_under("compose")


@pytest.mark.parametrize("stage", ["copying", "stopping"])
@pytest.mark.parametrize("victim", ["manager", "host"])
def test_a_take_over_outlasts_its_leader_but_not_its_node(
    blog: MovingBlog, victim: str, stage: str
) -> None:
    def restart() -> None:
        blog.user.wait(0.3)
        blog.site.stop(getattr(blog, victim))
        blog.site.start(getattr(blog, victim))

    blog.after(stage, restart)
    if victim == "host":
        assert "swarmd was restarted there" in blog.refused(TAKE_OVER)
        blog.check_runs_under("compose")
    blog.move_in()


def test_a_deployment_in_parts_follows_the_leaders_work(blog: MovingBlog, monkeypatch) -> None:
    monkeypatch.setattr("swarmd.api.extensions._deploy._MAX_REQUESTS", 1)
    blog.move_in()
    blog.ok(HAND_BACK)
    blog.move_in()


def test_nothing_starts_the_tasks_during_a_hand_back(blog: MovingBlog) -> None:
    blog.move_in()
    blog.engine.copy_s = 20
    blog.after("switching", lambda: fail(LaptopDied))
    with pytest.raises(LaptopDied):
        blog.user.run(blog.manager, HAND_BACK)
    for command in ("swarmd start", "swarmd service update -d --force blog_db"):
        assert "the hand-back of blog is under way" in blog.refused(command)
    blog.ok(HAND_BACK)
    blog.check_runs_under("compose")


def test_without_room_or_compose_the_tasks_run_on(blog: MovingBlog) -> None:
    async def measure(*_: object) -> DiskSpace:
        return DiskSpace(total_bytes=1 << 20)

    blog.move_in()
    blog.sides.clear()
    assert "leave out --volumes" in blog.refused(f"{HAND_BACK} --volumes")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("swarmd.sim.fakes.meters.IdleMeters.disk", measure)
        assert "has no room for the data: free at least" in blog.refused(HAND_BACK)
    container = blog.engine.containers.pop(ID)
    _, again = find_commands(blog.refused(HAND_BACK))
    assert all(sides == {"swarm"} for sides in blog.sides)
    blog.check_is_tidy()
    blog.engine.containers[ID] = container
    blog.ok(again)
    blog.check_runs_under("compose")


def test_a_disk_that_fills_after_the_stop_brings_the_tasks_back(blog: MovingBlog) -> None:
    blog.move_in("h3")
    blog.after("stopping", lambda: setattr(blog.engine, "is_full", True))
    assert "No space left" in blog.refused(HAND_BACK)
    blog.check_runs_under("swarm")


def test_an_older_image_and_an_unrecorded_path_need_the_users_word(blog: MovingBlog) -> None:
    blog.move_in()
    blog.write_file(image="busybox:2", volumes=["rows:/rows", "./media:/media", "/cache", "/new"])
    blog.ok("swarmd up -d")
    (made,) = blog.engine.projects["blog"]
    mounts = [replace(m, source="/srv/other") if m.target == "/media" else m for m in made.mounts]
    blog.engine.projects["blog"] = [replace(made, mounts=tuple(mounts))]
    refusal = blog.refused(HAND_BACK)
    assert "may be older than the data" in refusal
    assert "/srv/other is replaced, although no take-over has recorded" in refusal
    assert "blog_at.db.new does not come along" in refusal
    assert "/srv/other" not in blog.engine.directories
    rows = blog.rows
    blog.ok(f"{HAND_BACK} --yes")
    assert read_rows(blog.engine, "/srv/other")[: len(rows)] == rows


def test_the_advice_for_a_built_service_does_not_lead_in_a_circle(blog: MovingBlog) -> None:
    blog.move_in()
    build = f"{BUILT}blog/db:{'a' * 64}"
    blog.engine.images.add(build)
    blog.ok(f"swarmd service update -d --no-resolve-image --image {build} blog_db")
    refusal = blog.refused(HAND_BACK)
    assert find_commands(refusal) == [
        "docker compose -p blog up --no-start --force-recreate --build"
    ]
    assert "The warning about builds stays even then" in refusal
    blog.ok(f"{HAND_BACK} {refusal.split()[-1]}")
    blog.check_runs_under("compose")


def test_a_renamed_services_data_goes_to_where_it_came_from(blog: MovingBlog) -> None:
    blog.move_in("h3")
    blog.ok("swarmd stop")
    project = json.loads(Path("compose.yaml").read_text())
    project["services"] = {"pg": project["services"]["db"]}
    Path("compose.yaml").write_text(json.dumps(project))
    blog.ok("swarmd up -d --remove-orphans")
    blog.ok(f"{HAND_BACK} --yes")
    blog.check_runs_under("compose")


def test_a_start_that_fails_is_critical_until_it_is_repeated(blog: MovingBlog) -> None:
    async def refuse(*_: object) -> None:
        raise EngineError(500, "port is already allocated")

    blog.move_in()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SimEngine, "start_container", refuse)
        failure = blog.refused(HAND_BACK)
    assert list_problems(blog) == ["critical: the hand-back of blog was not completed"]
    blog.user.follow(blog.manager, failure)
    blog.check_runs_under("compose")
    assert list_problems(blog) == []


@pytest.mark.parametrize("place", ["h2", "h3"])
@pytest.mark.parametrize("winner", ["compose", "swarm"])
def test_if_both_sides_have_written_the_user_chooses(
    blog: MovingBlog, place: str, winner: str
) -> None:
    Path("media").mkdir()
    blog.move_in(place)
    blog.ok("swarmd down")
    blog.user.wait(10)
    of_swarm = blog.rows[-1]
    blog.start_by_hand()
    of_compose = blog.rows[-1]
    assert "has run since its take-over" in blog.refused("swarmd up")
    assert f"volume blog_dir.media on {place}" in blog.refused(TAKE_OVER)
    if winner == "compose":
        Path("media/logo").write_text("logo")
        blog.ok(f"{TAKE_OVER} --replace")
    else:
        blog.engine.lose(ID)
        assert "--ignore-node h2" in blog.refused("swarmd up -d")
        blog.ok("swarmd up -d --ignore-node h2")
    ((_, engine),) = blog.list_running()
    served = engine.directories[volume_path("blog_dir.media")]
    assert (of_compose in served, of_swarm in served) == (winner == "compose", winner == "swarm")
    copies = {**blog.other.engine.directories}.items() | blog.engine.directories.items()
    assert any(of_swarm in rows for path, rows in copies if "dir.media" in path)
    assert of_compose in blog.engine.directories[volume_path(ANONYMOUS)]


@pytest.mark.parametrize("has_run", [True, False])
def test_the_swarms_side_can_be_chosen_although_it_lacks_a_volume(
    blog: MovingBlog, *, has_run: bool
) -> None:
    blog.move_in("h3")
    blog.ok("swarmd down")
    blog.user.wait(10)
    of_swarm = blog.rows[-1]
    blog.start_by_hand()
    if not has_run:  # as if Compose had created it anew
        blog.engine.exited(ID, 0)
        container = blog.engine.containers[ID]
        blog.engine.containers[ID] = replace(container, status="created", started_at=0)
    blog.write_file(volumes=["rows:/rows", "./media:/media", "new:/cache"])
    project = json.loads(Path("compose.yaml").read_text())
    project["volumes"]["new"] = None
    Path("compose.yaml").write_text(json.dumps(project))
    refusal = blog.refused("swarmd up -d")
    if has_run:
        (take_over,) = find_commands(refusal)
        refusal = blog.refused(take_over)
    assert "the swarm has no copy of the anonymous volume at /cache" in refusal
    assert find_host_commands(refusal) == [("docker compose -p blog stop", "h2")]
    blog.engine.exited(ID, 0)
    blog.user.wait(10)
    ran = blog.user.run(blog.manager, find_commands(refusal)[1])
    assert (ran.code, "starts here without the anonymous volume" in ran.err) == (0, True), ran
    assert [side for side, _ in blog.list_running()] == ["swarm"]
    assert of_swarm in read_rows(blog.other.engine, volume_path("blog_dir.media"))


def test_ignoring_composes_node_is_no_choice_if_the_swarm_has_no_data(blog: MovingBlog) -> None:
    assert "would start here without this data" in blog.refused("swarmd up -d --ignore-node h2")


def test_a_one_off_of_compose_is_stopped_by_its_name(blog: MovingBlog) -> None:
    blog.move_in()
    blog.add_stopped_container("run", IMAGE_ID)
    one_off, made = blog.engine.projects["blog"]
    blog.engine.projects["blog"] = [replace(one_off, service="db", is_one_off=True), made]
    blog.site.swarm.loop.call_soon(blog.engine.started, blog.engine.containers["run"])
    blog.user.wait(1)
    assert find_host_commands(blog.refused(HAND_BACK)) == [("docker stop blog_run_1", "h2")]
    blog.engine.exited("run", 0)
    assert "Compose has run since the take-over" in blog.refused(HAND_BACK)
    blog.ok(f"{HAND_BACK} --yes")
    blog.check_runs_under("compose")


def test_old_copies_serve_only_by_choice_once_compose_is_gone(blog: MovingBlog) -> None:
    blog.move_in()
    rows = blog.rows
    blog.ok(HAND_BACK)
    blog.engine.lose(ID)
    _, choose = find_commands(blog.refused("swarmd up -d"))
    blog.ok(choose)
    blog.ok("swarmd up -d --timeout 30s")
    assert read_rows(blog.engine, volume_path("blog_dir.media"))[: len(rows)] == rows


def test_an_advised_up_has_the_files_of_the_refused_one(blog: MovingBlog) -> None:
    Path("compose.yaml").rename("prod.yaml")
    (take_over,) = find_commands(blog.refused("swarmd -p blog up -f prod.yaml"))
    assert take_over == "swarmd up -f prod.yaml -p blog --take-over"
    blog.ok(take_over)
    blog.check_runs_under("swarm")


def test_tidying_the_swarm_spares_composes_volume(blog: MovingBlog) -> None:
    blog.move_in("h3")
    blog.ok(HAND_BACK)
    blog.engine.lose(ID)
    blog.ok("swarmd down --volumes")
    assert read_rows(blog.engine, volume_path("blog_rows")) == blog.rows
    assert "blog_rows" not in blog.other.engine.volumes


def test_a_generated_password_stays_while_compose_has_the_data(blog: MovingBlog) -> None:
    blog.move_in()
    blog.ok(HAND_BACK)
    blog.ok("swarmd secret create --generate password -l com.docker.stack.namespace=blog blog_pw")
    blog.engine.lose(ID)
    blog.engine.volumes.clear()  # only the folder is left, which the swarm does not list
    blog.ok("swarmd down --volumes")
    assert "blog_pw" in blog.ok("swarmd secret ls")


def test_a_folder_that_cannot_be_searched_counts_as_changed(
    blog: MovingBlog, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def find_newer(*_: object) -> str:
        raise ProgramError("find failed: Input/output error")

    blog.move_in()
    monkeypatch.setattr(SimVolumeFiles, "find_newer", find_newer)
    assert "/media has changes on h2" in blog.refused(HAND_BACK)
    blog.check_runs_under("swarm")


def test_a_folder_that_is_bound_again_keeps_its_files(blog: MovingBlog) -> None:
    blog.move_in()
    blog.write_file(volumes=["rows:/rows", "/srv/blog/media:/media", "/cache"])
    blog.ok("swarmd up -d --node h2")
    blog.engine.directories["/srv/blog/media"] += ("a scan",)
    blog.ok(HAND_BACK)
    assert "a scan" in blog.engine.directories["/srv/blog/media"]


def test_composes_writes_are_remembered_beyond_its_containers(blog: MovingBlog) -> None:
    blog.move_in()
    blog.start_by_hand()
    blog.user.wait(25)
    assert "critical: blog also runs under Docker Compose on h2" in list_problems(blog)
    assert find_host_commands(blog.refused(HAND_BACK)) == [("docker compose -p blog stop", "h2")]
    blog.engine.exited(ID, 0)
    blog.engine.containers[ID] = replace(blog.engine.containers[ID], started_at=0)
    assert "Compose has run since" in blog.refused(HAND_BACK)


def test_no_returned_link_leads_a_mount_elsewhere(blog: MovingBlog, monkeypatch) -> None:
    async def resolve(_files: object, source: str) -> str:
        return "/root" if source.endswith("/conf") else source

    blog.move_in()
    (made,) = blog.engine.projects["blog"]
    inner = ComposeMount(source="/srv/blog/media/conf", target="/conf", is_writable=False)
    blog.engine.projects["blog"] = [replace(made, mounts=(*made.mounts, inner))]
    monkeypatch.setattr("swarmd.sim.fakes.volumes.SimVolumeFiles.resolve", resolve)
    assert "is a link to /root" in blog.refused(HAND_BACK)
    blog.check_runs_under("swarm")


def test_a_variable_that_was_deployed_since_is_named(blog: MovingBlog) -> None:
    (made,) = blog.engine.projects["blog"]
    blog.engine.projects["blog"] = [replace(made, request='{"Env": ["A=1", "PASSWORD=old"]}')]
    blog.write_file(environment={"A": "1", "PASSWORD": "new"})
    blog.move_in()
    assert "lacks the swarm's value of PASSWORD\n" in blog.refused(HAND_BACK)


def test_a_take_over_whose_first_answer_is_lost_is_not_reverted(blog: MovingBlog) -> None:
    def hang() -> None:
        blog.user.wait(40)
        raise KeyboardInterrupt

    blog.after("copying", hang)
    assert "`swarmd stack ls` shows" in blog.refused(TAKE_OVER)
    blog.check_runs_under("swarm")
