"""Secrets and configs through a whole agent: in memory while their task is here, and nowhere else."""

import asyncio

import msgspec
import pytest

from swarmd.agent.files import ROOTLESS, container_root
from swarmd.agent.outcome import WAITING_FOR_FILES
from swarmd.errors import EngineError, UnsupportedError
from swarmd.model.assignment import PayloadData
from swarmd.model.ids import TaskID
from swarmd.model.spec import ConfigReference, FileTarget, NetworkAttachmentConfig, SecretReference
from swarmd.model.task import TaskState
from swarmd.ports import EngineInfo, MemoryFile
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks
from tests.unit.agent.scene import spec, task
from tests.unit.agent.whole import World
from tests.unit.agent.world import Manager
from tests.virtual import in_virtual_time, until

WORDS = b"tell nobody"
SPEC = spec(
    secrets=(
        SecretReference(
            secret_id="s1",
            secret_name="password",
            file=FileTarget(name="password", uid="7", gid="8", mode=0o400),
        ),
    ),
    configs=(
        ConfigReference(config_id="c1", config_name="settings", file=FileTarget(name="/etc/s")),
    ),
)
INFO = EngineInfo(
    id="engine",
    hostname="alpha",
    os="linux",
    architecture="x86_64",
    nano_cpus=1,
    memory_bytes=1,
    engine_version="28.5",
    api_version="1.51",
    min_api_version="1.24",
)


def made_world() -> World:
    """Its manager has what the service names."""
    manager = Manager(SPEC)
    manager.payloads = {"s1": PayloadData(data=WORDS), "c1": PayloadData(data=b"a=b")}
    return World(manager)


@in_virtual_time
async def test_files_are_in_memory_while_their_task_is_here_and_never_on_the_disk(caplog) -> None:
    caplog.set_level("DEBUG")
    world = made_world()
    async with world.running(task(1)):
        assert world.memory.folders == {
            "t1": {
                "0": MemoryFile(name="0", data=WORDS, uid=7, gid=8, mode=0o400),
                "1": MemoryFile(name="1", data=b"a=b"),
            }
        }
        await until(lambda: b"t1" in world.disk.files.get("agent/tasks", b""))
        assert not any(WORDS in data for data in world.disk.files.values())
        world.manager.drop("t1")
        await until(lambda: not world.memory.folders)
    assert "tell nobody" not in caplog.text


@in_virtual_time
async def test_the_next_process_keeps_what_tasks_need_and_removes_the_rest() -> None:
    world = made_world()
    await world.lived(task(1))
    world.memory.folders["gone"] = {}
    async with world.running():
        await until(lambda: list(world.memory.folders) == ["t1"])


@in_virtual_time
async def test_files_of_a_task_that_ended_stay_only_for_its_container() -> None:
    """Whoever restarts that by hand finds them; a task that never had one leaves nothing."""
    world = made_world()
    async with world.running(task(1)):
        world.machine.die("c1")
        world.engine.faults["create_container"] = [EngineError(500, "no space left on device")]
        world.manager.want(task(2))
        await until(lambda: world.shows(1, "complete") and world.shows(2, "rejected"))
        await until(lambda: list(world.memory.folders) == ["t1"])


@in_virtual_time
async def test_a_node_that_was_restarted_alone_waits_for_a_manager_and_goes_on_at_once() -> None:
    world = made_world()
    async with world.running():
        await until(lambda: world.sessions)
        world.manager.want(task(1, TaskState.READY))
        await until(lambda: world.shows(1, "ready"))
        world.manager.want(task(1))
        world.engine.hanging.add("start_container")
        await until(lambda: world.engine.under_way["start_container"])
    world.engine.hanging.clear()
    world.memory.folders.clear()
    world.manager.die()
    async with world.running():
        await until(lambda: WAITING_FOR_FILES.encode() in world.disk.files["agent/tasks"])
        assert not world.machine.starts
        world.manager.live(term=2)
        await until(lambda: world.shows(1, "running"), within_s=10)


@in_virtual_time
async def test_a_secret_that_was_removed_meanwhile_is_named() -> None:
    world = made_world()
    del world.manager.payloads["s1"]
    said = await refusal(world)
    assert "secret password was removed" in said
    assert "update the service" in said


@in_virtual_time
async def test_templates_are_expanded_for_the_task() -> None:
    world = made_world()
    text = b'{{.Service.Name}} {{.Task.Slot}} {{secret "password"}}'
    world.manager.payloads["c1"] = PayloadData(data=text, templating="golang")
    async with world.running(task(1)):
        assert world.memory.folders["t1"]["1"].data == b"web 1 " + WORDS


@in_virtual_time
@pytest.mark.parametrize(
    ("payload", "words"),
    [
        (PayloadData(data=b"{{tell nobody", templating="golang"), "expanding secret password"),
        (PayloadData(data=b"", templating="jinja"), "secret password is a template for jinja"),
    ],
)
async def test_a_template_that_cannot_be_expanded_is_named_and_not_shown(
    payload: PayloadData, words: str
) -> None:
    world = made_world()
    world.manager.payloads["s1"] = payload
    reason = await refusal(world)
    assert words in reason
    assert "tell nobody" not in reason


@in_virtual_time
async def test_full_memory_is_reported() -> None:
    world = made_world()
    world.memory.is_full = True
    assert "cannot keep the task's secrets and configs in memory" in await refusal(world)
    assert not world.machine.containers


@in_virtual_time
async def test_files_invisible_to_the_engine_are_reported_with_a_remedy() -> None:
    world = made_world()
    text = 'invalid mount config for type "bind": bind source path does not exist: {}/secrets'
    world.engine.faults["create_container"] = [EngineError(400, text.format("/memory/t1"))]
    assert "mount namespace" in await refusal(world)


@in_virtual_time
async def test_an_internal_error_does_not_leak_a_secret(caplog) -> None:
    world = made_world()
    world.manager.payloads["s1"] = UnicodeDecodeError("utf-8", WORDS, 0, 1, "tell nobody")
    assert await refusal(world) == "internal error: RuntimeError('UnicodeDecodeError')"
    assert "tell nobody" not in caplog.text
    assert "in payload" in caplog.text


def published_world() -> World:
    """Its tasks are in `net0`, which stands for the ingress network, and in their own `net1`."""
    wanted = spec(hosts=("host-gateway outside",))
    own = (NetworkAttachmentConfig(target="net1"),)
    template = msgspec.structs.replace(wanted.task_template, networks=own)
    world = World(Manager(msgspec.structs.replace(wanted, task_template=template)))
    endpoints = (TaskEndpoint(network="swarmd-net0"), TaskEndpoint(network="swarmd-net1"))
    world.networks = TaskNetworks(endpoints=endpoints)
    return world


def read_hosts(world: World) -> list[str]:
    ((path, text),) = world.machine.hosts_files.items()
    assert path.endswith("/swarmd-hosts/t1")
    assert not world.memory.folders, "the container may write to it without a limit"
    return text.splitlines()


@in_virtual_time
async def test_a_hosts_file_names_the_container_and_lasts_as_long_as_it() -> None:
    world = published_world()
    await world.lived(task(1, networks=2))
    async with world.running():
        await asyncio.sleep(5)
        assert read_hosts(world)[-2:] == ["172.17.0.1\toutside", "10.0.1.1\tc1"]
        world.manager.drop("t1")
        await until(lambda: not world.machine.hosts_files)


@in_virtual_time
async def test_a_later_daemon_completes_the_hosts_file_before_the_start() -> None:
    world = published_world()
    async with world.running():
        await until(lambda: world.sessions)
        world.manager.want(task(1, TaskState.READY, networks=2))
        await until(lambda: world.shows(1, "ready"))
        assert read_hosts(world) == ["127.0.0.1\tlocalhost"]
        await asyncio.sleep(5)
    async with world.running(task(1, networks=2)):
        assert read_hosts(world)[-1] == "10.0.1.1\tc1"


async def refusal(world: World) -> str:
    """Why a task is rejected."""
    async with world.running():
        await until(lambda: world.sessions)
        world.manager.want(task(1))
        await until(lambda: world.shows(1, "rejected"))
    return world.manager.statuses[TaskID("t1")].err


@pytest.mark.parametrize(
    ("options", "root_dir", "ids"),
    [
        (("name=seccomp,profile=builtin",), "/var/lib/docker", (0, 0)),
        (("name=userns",), "/var/lib/docker/100000.100001", (100_000, 100_001)),
    ],
)
def test_the_container_root_user_follows_the_engines_user_mapping(options, root_dir, ids) -> None:
    info = msgspec.structs.replace(INFO, security_options=options, root_dir=root_dir)
    assert container_root(info) == ids


@pytest.mark.parametrize(
    ("options", "words"),
    [(("name=rootless",), ROOTLESS), (("name=userns",), "run dockerd without --userns-remap")],
)
def test_an_engine_that_cannot_read_the_files_is_rejected_with_a_remedy(options, words) -> None:
    info = msgspec.structs.replace(INFO, security_options=options, root_dir="/var/lib/docker")
    with pytest.raises(UnsupportedError, match=words):
        container_root(info)


def with_variable(value: str, data: bytes) -> World:
    manager = Manager(spec(secrets=SPEC.task_template.container_spec.secrets, env=(f"A={value}",)))
    manager.payloads = {"s1": PayloadData(data=data)}
    return World(manager)


@in_virtual_time
@pytest.mark.parametrize(
    ("value", "data", "expected"),
    [
        ('{{secret "password"}}', WORDS, "tell nobody"),
        ('{{secret "password"}}', b"\xef\xbb\xbf" + WORDS + b"\r\n\n", "tell nobody"),
        ('{{secret "password"}}', b" {{.Node.ID}}\n$B \n", " {{.Node.ID}}\n$B "),
        ('db://u:{{secret "password" | urlquery}}@{{.Service.Name}}', b"@/", "db://u:%40%2F@web"),
    ],
)
async def test_a_variable_gets_a_secret_that_swarmd_writes_nowhere(
    value: str, data: bytes, expected: str, caplog
) -> None:
    caplog.set_level("DEBUG")
    world = with_variable(value, data)
    bodies = []
    create = world.machine.create
    world.machine.create = lambda name, body: bodies.append(body) or create(name, body)
    async with world.running(task(1)):
        await until(lambda: b"t1" in world.disk.files.get("agent/tasks", b""))
    assert msgspec.json.decode(bodies[0])["Env"] == [f"A={expected}"]
    assert not any(WORDS in one for one in (*world.disk.files.values(), caplog.text.encode()))


@in_virtual_time
@pytest.mark.parametrize(
    ("value", "more", "words"),
    [
        ('{{secret "password"}}', b"\0", "does not fit into a variable"),
        ('{{secret "password"}}', b"\xff", "does not fit into a variable"),
        pytest.param('{{secret "password"}}', b"x" * 100_000, "at most 100000 bytes", id="long"),
        pytest.param('{{secret "password"}}' * 3, b"x" * 90_000, "characters together", id="many"),
        ('{{secret "password" | secret}}', b"", "not a valid template"),
    ],
)
async def test_a_secret_that_no_variable_can_hold_is_not_shown(
    value: str, more: bytes, words: str, caplog
) -> None:
    reason = await refusal(with_variable(value, WORDS + more))
    assert 'env "A"' in reason
    assert words in reason
    assert "tell nobody" not in reason + caplog.text


@in_virtual_time
async def test_a_config_does_not_get_the_template_of_a_variable_in_place_of_its_secret() -> None:
    container = SPEC.task_template.container_spec
    env = ('A={{secret "password"}}',)
    manager = Manager(spec(secrets=container.secrets, configs=container.configs, env=env))
    config = PayloadData(data=b'{{env "A"}}', templating="golang")
    manager.payloads = {"s1": PayloadData(data=WORDS), "c1": config}
    assert "variable A comes from a secret" in await refusal(World(manager))
