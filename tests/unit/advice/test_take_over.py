"""`swarmd up --take-over` on simulated hosts: whatever interrupts it, no row is lost."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmd.client.http import Client
from swarmd.deploy.take_over.switch import Switch
from swarmd.errors import EngineError, PreconditionError
from swarmd.model.storage.take_over import Phase
from swarmd.ports import Container
from swarmd.ports.engine import EngineImage
from swarmd.ports.meters import DiskSpace
from swarmd.sim.fakes.engine import SimEngine
from tests.advice import find_commands
from tests.unit.advice.compose_blog import (
    ID,
    IMAGE_ID,
    TAKE_OVER,
    VOLUMES,
    Blog,
    LaptopDied,
    fail,
    list_problems,
)
from tests.unit.advice.conftest import Site

pytestmark = pytest.mark.slow


@pytest.fixture
def blog(site: Site, monkeypatch: pytest.MonkeyPatch) -> Blog:
    return Blog(site, monkeypatch)


@pytest.fixture
def _orders_from_client(monkeypatch: pytest.MonkeyPatch) -> None:
    """The client gives the node its orders in the leader's place, so that a test can end them."""
    deploy = Switch.deploy

    def order_and_deploy(switch: Switch, *args: object) -> object:
        if not switch._plan.is_resumed:
            for goal in (Phase.COPIED, Phase.STOPPED, Phase.COMMITTED):
                switch._advance_to(goal)
        return deploy(switch, *args)

    monkeypatch.setattr(Switch, "is_led", False)
    monkeypatch.setattr(Switch, "deploy", order_and_deploy)


def test_a_plain_up_names_the_take_over_and_changes_nothing_after_it(blog: Blog) -> None:
    for command in ("swarmd run db true", "swarmd up"):
        refusal = blog.user.refused(blog.manager, command)
        assert "the anonymous volume at /cache of blog-db-1" in refusal
        assert "/srv/blog/media" in refusal
    plan = blog.user.run(blog.manager, f"{TAKE_OVER} --dry-run")
    assert (plan.code, "empty" in plan.out) == (2, False), plan
    blog.check_is_back()
    blog.user.follow(blog.manager, refusal)
    for command in ("swarmd up", TAKE_OVER):
        assert "Nothing had to change" in blog.user.ok(blog.manager, command)
    blog.check_is_taken_over()
    assert f'"Hostname": "{ID[:12]}"' in blog.user.ok(
        blog.manager, "swarmd service inspect blog_db"
    )
    removal = blog.user.ok(blog.manager, "swarmd down")
    assert "./media: `swarmd volume export -p blog db:/media blog_dir.media.tar`" in removal
    blog.user.ok(blog.manager, find_commands(removal)[-2])
    assert blog.rows[-1].encode() in Path("blog_dir.media.tar").read_bytes()
    assert "taken over already" in blog.user.refused(blog.manager, TAKE_OVER)
    blog.user.wait(10)
    del blog.engine.containers[ID], blog.engine.sources[ID]
    assert [c.name for c in blog.engine.containers.values()] == ["swarmd-holds-blog"]
    blog.user.wait_until(lambda: not blog.engine.containers, 150)


@pytest.mark.parametrize("phase", ["copying", "copied", "stopping", "stopped", "committed"])
@pytest.mark.usefixtures("_orders_from_client")
def test_ctrl_c_and_a_dead_laptop_lose_nothing(blog: Blog, phase: str) -> None:
    blog.after(phase, lambda: fail(KeyboardInterrupt))
    assert "is as it was" in blog.user.refused(blog.manager, TAKE_OVER)
    blog.check_is_back()
    blog.after(phase, lambda: fail(LaptopDied))
    with pytest.raises(LaptopDied):
        blog.user.run(blog.manager, TAKE_OVER)
    assert "is under way on h2" in blog.user.refused(blog.manager, "swarmd up")
    if phase in ("stopping", "stopped"):
        blog.user.wait(35)
        blog.check_is_back()
    blog.take_over()


@pytest.mark.parametrize("phase", ["copying", "stopping", "stopped", "committed"])
@pytest.mark.usefixtures("_orders_from_client")
def test_a_node_that_restarts_goes_back_unless_it_has_committed(blog: Blog, phase: str) -> None:
    def restart() -> None:
        blog.site.stop(blog.host, power=phase != "copying")
        blog.site.start(blog.host)

    blog.after(phase, restart)
    if phase != "committed":
        assert "swarmd was restarted there" in blog.user.refused(blog.manager, TAKE_OVER)
        blog.check_is_back()
    blog.take_over()


def abandon(blog: Blog, phase: str = "committed") -> None:
    blog.after(phase, lambda: fail(LaptopDied))
    with pytest.raises(LaptopDied):
        blog.user.run(blog.manager, TAKE_OVER)


@pytest.mark.usefixtures("_orders_from_client")
def test_an_abandoned_take_over_is_critical_until_its_advice_is_followed(blog: Blog) -> None:
    title = "a take-over on h2 was not completed"
    blog.user.ok(blog.manager, "swarmd notify add --stack blog ops json://hooks.test/ops")
    abandon(blog)
    blog.user.wait(58)
    ((_, message),) = blog.site.world.notifier.received["json://hooks.test/ops"]
    assert title in message.title
    blog.site.stop(blog.host)
    blog.site.start(blog.host)
    blog.user.wait(50)
    assert list_problems(blog) == [f"critical: {title}"]
    assert find_commands(message.body) == ["swarmd up --take-over"]
    blog.user.follow(blog.manager, message.body)
    blog.check_is_taken_over()
    assert list_problems(blog) == []


@pytest.mark.parametrize("server", ["compose", "swarm"])
@pytest.mark.usefixtures("_orders_from_client")
def test_an_abandoned_take_over_whose_project_runs_is_no_problem(
    blog: Blog, monkeypatch: pytest.MonkeyPatch, server: str
) -> None:
    if server == "compose":
        abandon(blog)
        blog.site.swarm.loop.call_soon(blog.engine.started, blog.engine.containers[ID])
    else:
        monkeypatch.setattr(Switch, "mark_deployed", lambda _: fail(LaptopDied))
        abandon(blog, "deployed")
    blog.user.wait(55)
    assert list_problems(blog) == []


@pytest.mark.usefixtures("_orders_from_client")
def test_a_way_back_that_fails_without_a_client_is_critical(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_: object) -> None:
        raise EngineError(500, "port is already allocated")

    monkeypatch.setattr(SimEngine, "start_container", refuse)
    monkeypatch.setattr("swarmd.volumes.take_over.runner.log.disabled", True)
    abandon(blog, "stopped")
    blog.user.wait(90)
    assert list_problems(blog) == [
        "critical: Docker Compose on h2 is not back after a failed take-over"
    ]
    blog.site.swarm.loop.call_soon(blog.engine.started, blog.engine.containers[ID])
    blog.user.wait(40)
    assert list_problems(blog) == []


def test_the_files_order_the_stop_if_the_labels_do_not(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    stop = SimEngine.stop_container
    events = []

    async def record_stop(engine: SimEngine, container_id: str) -> None:
        events.append(container_id)
        await stop(engine, container_id)
        events.append(container_id)

    monkeypatch.setattr(SimEngine, "stop_container", record_stop)
    blog.add_stopped_container("web", IMAGE_ID)
    web = {"image": "busybox", "depends_on": ["db"]}
    Path("compose.override.yaml").write_text(json.dumps({"services": {"web": web}}))
    blog.user.ok(blog.manager, TAKE_OVER)
    assert events == ["web", "web", ID, ID]


def test_a_service_without_data_outlives_composes_host(blog: Blog) -> None:
    image_id = blog.engine.build_image("blog-web")
    blog.add_stopped_container("web", image_id)
    web = {"image": "busybox", "restart": "always"}
    Path("compose.override.yaml").write_text(json.dumps({"services": {"web": web}}))
    blog.user.ok(blog.manager, TAKE_OVER)
    blog.user.wait(30)
    engine = blog.manager.engine
    engine.prune_images()
    assert not engine.containers
    blog.site.lose(blog.host)
    blog.user.wait(20)
    assert [(c.image, c.status) for c in engine.containers.values()] == [(image_id, "running")]


def test_an_orphan_needs_no_image(blog: Blog) -> None:
    blog.add_stopped_container("admin", "sha256:" + "9" * 64)
    blog.take_over()


def test_a_copied_folder_gets_nothing_from_the_image(blog: Blog) -> None:
    blog.take_over()
    (service,) = json.loads(blog.user.ok(blog.manager, "swarmd service inspect blog_db"))
    mounts = service["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
    assert [m["Target"] for m in mounts if m["VolumeOptions"].get("NoCopy")] == ["/media"]


def test_too_little_room_leaves_compose_running(blog: Blog) -> None:
    async def measure(*_: object) -> DiskSpace:
        return DiskSpace(total_bytes=1 << 20)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("swarmd.sim.fakes.meters.IdleMeters.disk", measure)
        assert "are free: make room" in blog.user.refused(blog.manager, TAKE_OVER)
    blog.check_is_back()
    blog.after("stopping", lambda: setattr(blog.engine, "is_full", True))
    assert "No space left" in blog.user.refused(blog.manager, TAKE_OVER)
    blog.check_is_back()


def test_a_failed_deployment_goes_back_only_before_a_task_has_started(blog: Blog) -> None:
    blog.write_file(deploy={"placement": {"constraints": ["node.labels.disk==ssd"]}})
    assert "is as it was" in blog.user.refused(blog.manager, f"{TAKE_OVER} --timeout 5s")
    blog.check_is_back()
    rollback = "swarmd stack rollback --detach --no-resolve-image blog 1"
    assert "Docker Compose has the data" in blog.user.refused(blog.manager, rollback)
    blog.write_file()
    unplaceable = {
        "image": "busybox",
        "deploy": {"placement": {"constraints": ["node.labels.a==b"]}},
    }
    Path("compose.override.yaml").write_text(json.dumps({"services": {"web": unplaceable}}))
    failure = blog.user.refused(blog.manager, "swarmd up --take-over --timeout 5s")
    assert "Compose stays stopped" in failure
    assert "blog_rows-before-" in failure
    blog.check_is_taken_over()


def test_an_earlier_stack_and_its_volume_are_not_overwritten(blog: Blog) -> None:
    earlier = blog.manager.engine.volume("blog_at.db.cache", {}).path
    blog.manager.engine.directories[earlier] = ("an earlier row",)
    create = "swarmd service create -d --name blog_db -l com.docker.stack.namespace=blog busybox"
    blog.user.ok(blog.manager, create)
    blog.user.follow(blog.manager, blog.user.refused(blog.manager, TAKE_OVER))
    refusal = blog.user.refused(blog.manager, TAKE_OVER)
    assert blog.manager.engine.directories[earlier] == ("an earlier row",)
    assert "volume blog_at.db.cache on h1" in refusal
    blog.user.ok(blog.manager, f"{TAKE_OVER} --replace")
    blog.check_is_taken_over()
    assert blog.manager.engine.directories[earlier] == ("an earlier row",)


def test_a_stopped_project_runs_the_digest_that_its_container_had(blog: Blog) -> None:
    inspect = SimEngine.inspect_image
    digest = "sha256:" + "0" * 64

    async def inspect_pulled(engine: SimEngine, reference: str) -> EngineImage | None:
        pulled = EngineImage(
            id=IMAGE_ID,
            volumes=("/cache",),
            repo_digests=(f"other@{IMAGE_ID}", f"busybox@{digest}"),
        )
        return (
            pulled if reference.endswith((IMAGE_ID, digest)) else await inspect(engine, reference)
        )

    blog.engine.exited(ID, 0)
    blog.engine.images.add(f"busybox@{digest}")
    assert "is stopped under Docker Compose on h2" in blog.user.refused(blog.manager, "swarmd up")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SimEngine, "inspect_image", inspect_pulled)
        blog.user.ok(blog.manager, TAKE_OVER)
        assert "Nothing had to change" in blog.user.ok(blog.manager, "swarmd up")
    blog.check_is_taken_over(f"busybox@{digest}")


def test_only_the_next_up_follows_a_moved_tag(blog: Blog, monkeypatch: pytest.MonkeyPatch) -> None:
    inspect = SimEngine.inspect_image
    newer = EngineImage(id="sha256:" + "2" * 64, volumes=("/cache",))

    async def inspect_moved(engine: SimEngine, reference: str) -> EngineImage | None:
        return newer if reference == "busybox:latest" else await inspect(engine, reference)

    blog.engine.images.add(newer.id)
    monkeypatch.setattr(SimEngine, "inspect_image", inspect_moved)
    blog.take_over()
    assert "gets the other busybox:latest that h2 has now" in blog.user.ok(
        blog.manager, "swarmd up"
    )
    blog.check_is_taken_over(newer.id)


@pytest.mark.parametrize("flags", ["db", "--build", "--pull always"])
def test_a_part_or_another_image_is_refused(site: Site, flags: str) -> None:
    assert "the whole project" in site.user.refused(site.swarm.first, f"{TAKE_OVER} {flags}")


@pytest.fixture
def _report_volumes(blog: Blog, monkeypatch: pytest.MonkeyPatch) -> None:
    inspect = SimEngine.inspect_container

    async def inspect_with_volumes(engine: SimEngine, container_id: str) -> Container | None:
        found = await inspect(engine, container_id)
        return found and replace(found, has_volumes=bool(blog.engine.sources.get(found.id)))

    monkeypatch.setattr(SimEngine, "inspect_container", inspect_with_volumes)


@pytest.mark.usefixtures("_report_volumes")
def test_a_task_that_has_ended_keeps_its_data_even_without_a_history(blog: Blog) -> None:
    def crash_and_fail() -> None:
        def list_running() -> list[str]:
            return [c.id for c in blog.engine.containers.values() if c.status == "running"]

        blog.user.wait_until(list_running)
        (container_id,) = list_running()
        blog.engine.exited(container_id, 1)
        blog.user.wait(20)
        raise PreconditionError("the deployment has failed")

    blog.engine.missed_events = 0
    blog.user.ok(blog.manager, "swarmd swarm update --task-history-limit 0")
    blog.write_file(deploy={"restart_policy": {"condition": "any", "delay": "10m"}})
    blog.after("done", crash_and_fail)
    assert "Compose stays stopped" in blog.user.refused(blog.manager, TAKE_OVER)
    assert blog.engine.volumes.keys() >= set(VOLUMES)


@pytest.mark.usefixtures("_report_volumes")
def test_a_task_that_starts_just_before_the_way_back_keeps_its_data(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    def start_task() -> None:
        client = Client("unix:///simulated")
        node = client.get("/nodes/h2")
        node["Spec"]["Labels"]["disk"] = "ssd"
        client.post("/nodes/h2/update", node["Spec"], {"version": str(node["Version"]["Index"])})
        blog.user.wait(10)

    def look_too_early(_task: object) -> bool:
        blog.after("deployed", start_task)
        return False

    monkeypatch.setattr("swarmd.deploy.take_over.switch.may_have_written", look_too_early)
    blog.write_file(deploy={"placement": {"constraints": ["node.labels.disk==ssd"]}})
    assert "Compose stays stopped" in blog.user.refused(blog.manager, f"{TAKE_OVER} --timeout 5s")
    blog.user.wait(10)
    blog.check_is_taken_over()


def test_a_bug_after_the_stop_brings_compose_back_and_is_named(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("swarmd.volumes.take_over.copies.Copies.publish", None)
    monkeypatch.setattr("swarmd.lib.tasks.log.disabled", True)
    assert "internal error (TypeError)" in blog.user.refused(blog.manager, TAKE_OVER)
    blog.check_is_back()


def test_an_image_without_a_registry_is_found_after_a_drain_and_down(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("swarmd.deploy.facts.look_up_digest", lambda *_: "")
    engine = blog.manager.engine
    engine.images.add(IMAGE_ID)  # as a copy, it has no tag
    blog.take_over()
    blog.user.ok(blog.manager, "swarmd node drain --move-data h2")
    engine.pulling = "refuses"
    for _ in range(2):
        blog.user.ok(blog.manager, "swarmd down")
        assert "that it ran last" in blog.user.ok(blog.manager, "swarmd up -d")
        (task,) = (c for c in engine.containers.values() if c.status == "running")
        assert (task.image, set(engine.sources[task.id])) == (IMAGE_ID, set(VOLUMES))
    blog.user.ok(blog.manager, "swarmd up --dry-run")


def test_the_former_password_is_supplied_instead_of_generated(blog: Blog) -> None:
    blog.write_file(secrets=["pw"])
    Path("compose.override.yaml").write_text("secrets: {pw: {x-swarmd-generate: password}}")
    Path("former").write_text("sesame")
    supply, _ = find_commands(blog.user.refused(blog.manager, TAKE_OVER), FILE="former")
    blog.check_is_back()
    blog.user.ok(blog.manager, supply)
    blog.take_over()


def test_data_that_is_taken_over_gets_no_ttl(blog: Blog) -> None:
    assert "use --ttl none" in blog.user.refused(blog.manager, f"{TAKE_OVER} --ttl 1h")
    blog.check_is_back()
    blog.user.ok(blog.manager, f"{TAKE_OVER} --ttl none")
    blog.check_is_taken_over()
    assert "only a new stack" in blog.user.refused(blog.manager, "swarmd up --ttl 1h")


def test_a_copy_that_the_swarm_has_left_is_taken_over_only_by_choice(blog: Blog) -> None:
    other = blog.site.swarm.third
    blog.site.join(other, blog.manager, "worker")
    mount = "--sticky --mount src=blog_rows,dst=/rows --constraint node.hostname==h3"
    blog.user.ok(
        blog.manager, f"swarmd service create --no-resolve-image --name db {mount} busybox"
    )
    blog.user.ok(blog.manager, "swarmd service rm db")
    blog.user.wait(15)
    refusal = blog.user.refused(blog.manager, TAKE_OVER)
    assert "volume blog_rows on h3" in refusal
    blog.user.ok(blog.manager, f"{TAKE_OVER} --replace")
    blog.check_is_taken_over()
