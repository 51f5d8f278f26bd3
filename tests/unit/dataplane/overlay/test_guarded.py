"""An engine's rules for each endpoint slow down the host, so swarmd guards its networks itself."""

import asyncio

import pytest
from msgspec.structs import replace

from swarmd.dataplane.overlay.apply import carry_out, observe
from swarmd.dataplane.overlay.loop import OverlayLoop
from swarmd.dataplane.overlay.plan import plan
from swarmd.dataplane.overlay.quirks import Quirks, quirks_of
from swarmd.ingress.host import HostMesh
from swarmd.ingress.loop import MeshLoop
from swarmd.wire.bridge import GATEWAY_MODE, OPEN
from tests.beside import beside
from tests.planes import STACK, WEB_1, plane
from tests.unit.dataplane.overlay.node import Node, ports
from tests.unit.ingress.helpers.loops import Recorder, kernel
from tests.virtual import in_virtual_time


async def modes(node, guarded):
    engine, kernel = ports(node)
    observed = await observe(engine, kernel)
    quirks = Quirks(has_endpoint_rules=True)
    await carry_out(engine, kernel, plan(plane(), observed, engine=quirks, guarded=guarded))
    return [network.options[GATEWAY_MODE] for network in node.networks.values()]


async def test_a_network_is_created_open_only_behind_its_guards_and_then_stays_as_it_is():
    node = Node()
    assert await modes(node, {4097}) == ["nat", OPEN]
    assert await modes(node, {4096}) == ["nat", OPEN]


@pytest.mark.parametrize(
    ("version", "has_rules"), [("28.1.1", False), ("dev", False), ("28.2.0", True)]
)
async def test_only_newer_engines_have_such_rules(version, has_rules):
    info = replace(await Node().info(), engine_version=version)
    assert quirks_of(info).has_endpoint_rules is has_rules


@pytest.mark.parametrize(
    ("settings", "refusing", "guarded"),
    [
        ({}, set(), {4096, 4097}),
        ({"is_attachable": True}, set(), {4096}),  # the engine starts its containers at boot
        ({"is_internal": True}, set(), {4096}),
        ({}, {0}, set()),
    ],
)
@in_virtual_time
async def test_a_network_of_tasks_is_guarded_once_its_rules_are_written(
    settings, refusing, guarded
):
    recorder = Recorder()
    recorder.refusing = refusing
    mesh = MeshLoop(kernel(recorder))
    ingress, stack = plane().networks
    async with asyncio.timeout(5), beside(mesh.run()):
        assert await mesh.guarded() == set()
        mesh.follow(replace(plane(), networks=(ingress, replace(stack, **settings))))
        assert await mesh.guarded() == guarded


@in_virtual_time
async def test_after_a_reboot_no_task_starts_in_an_open_network_before_its_guards():
    """The engine keeps its networks, but the kernel loses the rules."""
    node = Node()
    recorder = Recorder()
    await modes(node, {4096, 4097})
    recorder.refusing = {0}
    mesh = MeshLoop(kernel(recorder))
    overlay = OverlayLoop(*ports(node), on_made=mesh.resync, guarded=mesh.guarded)
    async with asyncio.timeout(60), beside(mesh.run()), beside(overlay.run()):
        overlay.follow(plane())
        mesh.follow(plane())
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(20):
                await overlay.attach(WEB_1, [STACK])
        assert any("wait for the nftables rules" in warning for warning in overlay.warnings)
        recorder.refusing = set()
        await overlay.attach(WEB_1, [STACK])
    assert overlay.warnings == ()


@in_virtual_time
async def test_tasks_in_networks_that_the_engine_closes_wait_for_no_guards():
    recorder = Recorder()
    recorder.refusing = {0}
    mesh = MeshLoop(kernel(recorder))
    overlay = OverlayLoop(*ports(Node()), on_made=mesh.resync, guarded=mesh.guarded)
    async with asyncio.timeout(60), beside(mesh.run()), beside(overlay.run()):
        overlay.follow(plane())
        mesh.follow(plane())
        assert (await overlay.attach(WEB_1, [STACK])).endpoints


class WithBridges(Recorder):
    """A host with bridges, not all of them swarmd's."""

    bridges = ("docker0", "swbackup", "swb4097")


GUARD = 'guard_forward oifname "swb4097" iifname != "swb4097" goto guard_open'


@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("kept", [0, 1])
async def test_a_removed_network_is_guarded_until_its_bridge_is_gone(kept, is_restarted):
    host = WithBridges()
    mesh = HostMesh(kernel(host))
    fewer = replace(plane(), networks=plane().networks[:kept])
    if not is_restarted:
        await mesh.write(plane(), 0)
    await mesh.write(fewer, 1)
    assert GUARD in host.tables[0]
    assert "4097 } goto guard_sender" in host.tables[0], "frames of strangers are dropped"
    host.bridges = ()
    mesh.forget(rules_too=False)
    await mesh.write(fewer, 2)
    assert "4097" not in host.tables[0]


async def test_a_network_that_outlives_a_leave_stays_guarded():
    host = WithBridges()
    await HostMesh(kernel(host)).remove()
    assert GUARD in host.tables[0]
