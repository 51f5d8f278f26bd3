"""Daemons and servers run although their parts were made with the arguments of version 0.2.0."""

import json
from contextlib import aclosing
from functools import partial
from types import SimpleNamespace

import aiohttp
import pytest

from swarmd.api import respond
from swarmd.api.message import Request
from swarmd.defaults import AS_HEADER, USER_HEADER
from swarmd.engine.client import DockerEngine
from swarmd.images.copies import Copies
from swarmd.images.prune import Pruner
from swarmd.legacy.changed import MEMBERS
from swarmd.linux.disk import FileDisk
from swarmd.model.node import Role
from swarmd.model.user import UserRole
from swarmd.peers.methods import NEEDED_IMAGES
from tests.advice import terminal
from tests.beside import beside
from tests.unit.api import parts
from tests.unit.console.conftest import _console
from tests.unit.console.parts import Daemon
from tests.unit.daemon.swarm import API, Swarm
from tests.unit.legacy.paths import old
from tests.virtual import in_virtual_time
from tools.public_api import _list_members

PORTS = "clock random crypto disk memory_files network engine kernel meters prometheus signers resolver_sockets probe"


def by_keywords(path, kept, **renamed):
    """Take today's keywords, and pass on only those of 0.2.0."""
    names = {name: name for name in kept.split()} | renamed
    return lambda **given: old(path)(**{name: given[new] for name, new in names.items()})


def by_position(path, count):
    made = old(path)
    return lambda *given, **_: made(*given[:count])


def make_images(ports, identity, managers, peers, ask_leader):
    pruner = Pruner(ports.engine, ports.disk, ports.meters, partial(ask_leader, NEEDED_IMAGES))
    return old("daemon.images:Images")(
        ports.engine, identity, managers, peers, pruner, Copies(ports)
    )


def make_agent_ports(ports):
    names = ("engine", "clock", "random", "disk", "memory_files")
    return old("agent.loop:AgentPorts")(**{name: getattr(ports, name) for name in names})


@pytest.fixture
def swarm(monkeypatch):
    agent_hooks = "connect facts networks fetch_image on_session on_local on_engine"
    role_hooks = "witness believes usage pull_on offer_on renew_certificate on_change on_store"
    make_role_hooks = by_keywords("daemon.hooks:ManagingHooks", role_hooks, summon="announce")
    for target, make in {
        "sim.world.Ports": by_keywords("daemon.ports:Ports", PORTS),
        "daemon.daemon.ApiHooks": by_keywords("daemon.hooks:ApiHooks", "on_store forward"),
        "node.node.AgentHooks": by_keywords(
            "agent.loop:AgentHooks", agent_hooks, on_plain="on_standalone"
        ),
        "node.node.AgentPorts.of": make_agent_ports,
        "node.node.NodeNetworks": by_keywords(
            "agent.executor:NodeNetworks", "ready local", led_away="drained"
        ),
        "node.node.RoleWatcherHooks": partial(make_role_hooks, on_store=None),
        "node.node.Images": make_images,
        "node.node.Sampler": by_position("daemon.measuring:Sampler", 3),
        "manager.leader_loops.PrePulls": by_position("daemon.pre_pull:PrePulls", 2),
    }.items():
        monkeypatch.setattr(f"swarmd.{target}", make)
    swarm = Swarm()
    swarm.loop.run_until_complete(swarm.found())
    yield swarm
    swarm.end()


def test_a_swarm_runs_and_updates_a_service(swarm):
    swarm.loop.run_until_complete(swarm.join(swarm.second, Role.WORKER))
    with terminal(swarm) as shell:
        shell.ok(swarm.first, "swarmd service create -d --name web --replicas 2 web:1")
        shell.wait(10)
        shell.ok(swarm.first, "swarmd service update -d --image web:2 web")
        shell.wait(60)
        listed = shell.ok(
            swarm.first, "swarmd service ps web --format '{{.Image}} {{.CurrentState}}'"
        )
        assert listed.count("web:2 Running") == 2
        shell.ok(swarm.first, "swarmd status")


def test_renamed_members_lead_to_their_successors(swarm):
    daemon = swarm.first.daemon
    assert daemon.plain_containers() is daemon.node.planes.plain
    assert daemon.node.managing.manager is daemon.node.manager
    planes = daemon.node.planes
    assert (planes.look, planes.plain.look_anew) == (planes.resync, planes.standalone.resync_all)
    for path, name in MEMBERS.items():
        assert ":" in name or name in _list_members(old(path.rpartition(".")[0])), path


def test_handlers_answer_for_a_daemon(swarm):
    daemon = swarm.second.daemon
    run = swarm.loop.run_until_complete
    request = Request(method="POST", target="/", version=API)
    answer = run(old("api.swarm:SwarmHandlers")(daemon).init(request))
    assert json.loads(answer.body) == daemon.own_id()
    answer = run(old("api.doctor:Doctor")(daemon).examine(request))
    assert "Findings" in json.loads(answer.body)


async def test_the_loops_of_a_node_are_run_without_their_later_arguments():
    stores = []
    manager = SimpleNamespace(store="store")

    async def follow_role(on_manager):
        on_manager(manager)

    async def watch_engine(_worker, changed, clock):
        changed(clock.now() > 0)

    unused = dict.fromkeys(
        ("witness", "believes", "summon", "usage", "pull_on", "offer_on", "renew_certificate")
    )
    hooks = old("daemon.hooks:ManagingHooks")(**unused, on_store=stores.append, on_change=list)
    managing = old("daemon.managing:Managing")
    watcher = managing(None, None, None, None, hooks, None)
    watcher.run = follow_role
    assert watcher.manager is None
    await managing.run(watcher)
    assert (watcher.manager, stores) == (manager, ["store"])
    has_time = []
    await old("agent.observe:EngineWatch").run(
        SimpleNamespace(run=watch_engine), None, has_time.append
    )
    assert has_time == [True]


async def test_real_ports_are_completed_from_the_disk_and_the_engine(tmp_path):
    disk = FileDisk(tmp_path)
    engine = DockerEngine(str(tmp_path / "engine.sock"))
    ports = old("daemon.ports:Ports")(
        **dict.fromkeys(PORTS.split()) | {"disk": disk, "engine": engine}
    )
    for port in (ports.log_files, ports.proxy, disk):
        port.close()
    assert ports.log_files._root.parent == tmp_path
    assert ports.registries._path == str(tmp_path / "engine.sock")


async def test_a_server_without_guards_answers_root_and_refuses_unknown_users(
    monkeypatch, tmp_path
):
    async def list_nodes(_request):
        return respond.json(["node"])

    old("api.server:check_aiohttp")()
    monkeypatch.setattr(
        parts, "Server", lambda *given, held: old("api.server:Server")(*given[:4], held)
    )
    path = str(tmp_path / "api")
    async with (
        parts.serving(
            str(tmp_path / "engine"), [f"unix://{path}"], parts.Swarm(), {"node_list": list_nodes}
        ),
        aiohttp.ClientSession("http://localhost", connector=aiohttp.UnixConnector(path)) as http,
    ):
        assert await (await http.get("/nodes")).json() == ["node"]
        assert not (await http.get("/nodes", headers={AS_HEADER: "nobody"})).ok
    routes = old("api.routes")
    assert routes.Route(routes.Kind.OURS, "GET", "/own").role is UserRole.ADMINISTER


async def test_a_console_loads_the_volumes_itself(monkeypatch, tmp_path):
    monkeypatch.setattr("swarmd.console.main.Console", by_position("console.server:Console", 3))
    async with Daemon(tmp_path).serving() as daemon, _console(daemon, "ada") as console:
        await console.page.log_in(code=console.access.new_link())
        assert (await console.page.ok("/api/volumes"))["Volumes"] == []


async def test_the_consoles_client_posts_as_a_user_and_its_feed_shows_all(tmp_path):
    async with (
        Daemon(tmp_path).serving() as daemon,
        aclosing(old("console.client:Client")(daemon.host)) as client,
    ):
        created = await client.post("/configs/create", {"Name": "a", "Data": "YQ=="}, user="ada")
        assert daemon.requests[-1].headers[USER_HEADER] == "ada"
        feed = old("console.feed:Feed")(client)
        async with beside(feed.run()), aclosing(feed.messages()) as messages:
            assert created["ID"] in await anext(messages)


@in_virtual_time
async def test_a_supervised_loop_is_restarted():
    errors = [OSError("fatal"), ValueError("passing")]

    async def run():
        raise errors.pop()

    with pytest.raises(OSError, match="fatal"):
        await old("lib.tasks:supervise")("loop", run, min, fatal=(OSError,))
