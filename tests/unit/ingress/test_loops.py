"""The loops of the mesh and of the VIPs against a kernel that writes down what it is told."""

import asyncio
from collections.abc import Callable

import msgspec
import pytest

from swarmd.ingress.loop import MeshLoop, leave
from swarmd.ingress.virtual_ips.loop import VipLoop
from swarmd.model.ids import ServiceID
from swarmd.model.networking.dataplane import DataPlane
from tests.beside import beside
from tests.planes import CLIENT_3, STACK, WEB_1, WEB_2, plane, without_tasks
from tests.unit.ingress.helpers.loops import Recorder, kernel, task
from tests.virtual import in_virtual_time

JUMP = "-I DOCKER-USER 1 -j SWARMD-FORWARD"


async def until(recorder: Recorder, holds: Callable[[], bool]) -> None:
    """Returns when it holds, after something that the kernel was told."""
    while not holds():
        recorder.changed.clear()
        await recorder.changed.wait()


async def test_routes_are_added_before_the_rules_that_need_them() -> None:
    recorder = Recorder()
    mesh = MeshLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(mesh.run()):
        mesh.follow(plane())
        await mesh.settled()
    assert recorder.done.index("nft") > recorder.done.index(
        "route replace 10.0.0.102 via 10.0.0.2 dev swb4096 onlink table 5201 proto 93"
    )
    assert JUMP in recorder.done


async def test_without_the_bridge_rules_are_written_and_routes_wait() -> None:
    """The overlay makes the bridge at the same time, and tells the mesh to look again."""
    recorder = Recorder()
    recorder.has_bridge = False
    mesh = MeshLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(mesh.run()):
        mesh.follow(plane())
        await until(recorder, lambda: 0 in recorder.tables)
        assert not [line for line in recorder.done if line.startswith("route")]
        recorder.has_bridge = True
        mesh.resync()
        await until(recorder, lambda: any(one.startswith("route") for one in recorder.done))
    assert [line for line in recorder.done if line.startswith("route")]


async def test_a_service_that_publishes_nothing_leaves_the_mesh_alone() -> None:
    """Tasks come and go all the time; tables are written when they differ."""
    recorder = Recorder()
    mesh = MeshLoop(kernel(recorder))
    service = msgspec.structs.replace(plane().services[0], ports=(), name="backend")
    more = msgspec.structs.replace(plane(), services=(*plane().services, service))
    async with asyncio.timeout(5), beside(mesh.run()):
        mesh.follow(plane())
        await mesh.settled()
        mesh.follow(more)
        await mesh.settled()
    assert recorder.done.count("nft") == 1


async def test_a_change_writes_only_the_difference() -> None:
    """After a whole round, what is there is known: one transaction takes a backend away."""
    recorder = Recorder()
    mesh = MeshLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(mesh.run()):
        mesh.follow(plane())
        await mesh.settled()
        before = len(recorder.done)
        mesh.follow(without_tasks(plane(), {WEB_2}))
        await mesh.settled()
        assert recorder.done[before:] == ["nft"]
        # Somebody flushed everything: after a look it is there again.
        recorder.foreign = {0}
        mesh.resync()
        await until(recorder, lambda: JUMP in recorder.done[before:])
    again = recorder.done[before + 1 :]
    assert [line for line in again if line.startswith("route replace")]
    assert JUMP in again


async def test_adding_or_removing_a_remote_task_updates_the_routes() -> None:
    recorder = Recorder()
    mesh = MeshLoop(kernel(recorder))
    known = plane()
    ingress = known.networks[0]
    fewer = msgspec.structs.replace(
        ingress, endpoints=tuple(e for e in ingress.endpoints if e.task_id != WEB_2)
    )
    async with asyncio.timeout(5), beside(mesh.run()):
        mesh.follow(known)
        await mesh.settled()
        before = len(recorder.done)
        less = msgspec.structs.replace(known, networks=(fewer, known.networks[1]))
        mesh.follow(without_tasks(less, {WEB_2}))
        await mesh.settled()
        assert recorder.done[before:] == ["nft", "route del 10.0.0.102 table 5201 proto 93"]
        mesh.follow(known)
        await mesh.settled()
    way = "route replace 10.0.0.102 via 10.0.0.2 dev swb4096 onlink table 5201 proto 93"
    assert recorder.done[before + 2 :] == [way, "nft"]


@in_virtual_time
async def test_continuous_changes_do_not_postpone_the_full_check() -> None:
    recorder = Recorder()
    mesh = MeshLoop(kernel(recorder), period_s=0.05)
    async with asyncio.timeout(5), beside(mesh.run()):
        mesh.follow(plane())
        await mesh.settled()
        while sum(line.startswith("-I DOCKER-USER") for line in recorder.done) < 6:
            await asyncio.sleep(0.01)
            mesh.follow(without_tasks(plane(), {WEB_2}))
            await mesh.settled()
            mesh.follow(plane())
            await mesh.settled()


async def test_ports_are_reserved_while_they_are_published() -> None:
    recorder = Recorder()
    mesh = MeshLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(mesh.run()):
        mesh.follow(plane())
        await mesh.settled()
        assert recorder.held == {("tcp", 8080)}
        # Without backends too: a program that took it then would never see a client again.
        mesh.follow(without_tasks(plane(), {WEB_1, WEB_2}))
        await mesh.settled()
        assert recorder.held == {("tcp", 8080)}
        mesh.follow(msgspec.structs.replace(plane(), services=()))
        await mesh.settled()
        assert recorder.held == set()
        mesh.follow(plane())
        await mesh.settled()
    assert recorder.held == set()


async def test_the_resolvers_port_is_never_reserved() -> None:
    """Held on all addresses, it would be taken from the resolver when the daemon is restarted."""
    recorder = Recorder()
    mesh = MeshLoop(kernel(recorder))
    service = plane().services[0]
    port = msgspec.structs.replace(service.ports[0], published_port=7953)
    published = msgspec.structs.replace(service, ports=(*service.ports, port))
    async with asyncio.timeout(5), beside(mesh.run()):
        mesh.follow(msgspec.structs.replace(plane(), services=(published,)))
        await mesh.settled()
        assert recorder.held == {("tcp", 8080)}


@pytest.mark.slow
async def test_a_port_in_use_by_another_program_is_skipped_and_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Somebody publishes 22, 2377 or what nginx already serves on one of the nodes."""
    caplog.set_level("INFO")
    recorder = Recorder()
    recorder.taken = {("tcp", 8080)}
    mesh = MeshLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(mesh.run()):
        mesh.follow(plane())
        await mesh.settled()
        mesh.follow(without_tasks(plane(), {WEB_2}))
        await mesh.settled()
        assert "8080" not in recorder.written[-1][1]
        (warning,) = mesh.warnings
        assert warning.startswith("WARNING: published port 8080/tcp is not answered on this node")
        # Nobody tells that the program ends.
        recorder.taken = set()
        recorder.changed.clear()
        await recorder.changed.wait()
        assert "tcp . 8080 : goto tcp_8080" in recorder.written[-1][1]
        assert mesh.warnings == ()
    said = [r for r in caplog.records if r.message.startswith("published port")]
    assert [r.levelname for r in said] == ["WARNING", "INFO"]
    assert said[0].__dict__["program"] == "nginx (pid 7) on 0.0.0.0"


@in_virtual_time
async def test_an_unreadable_firewall_is_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """The mesh does what it can without."""
    recorder = Recorder()
    recorder.has_firewall = False
    recorder.is_busy = True
    mesh = MeshLoop(kernel(recorder), period_s=0.001)
    async with asyncio.timeout(5), beside(mesh.run()):
        mesh.follow(plane())
        for _ in range(3):  # each look writes the lost table again
            recorder.tables.clear()
            await until(recorder, lambda: 0 in recorder.tables)
    assert [r.message for r in caplog.records].count("could not read the iptables rules") == 1


async def test_before_the_first_plane_nothing_is_written() -> None:
    recorder = Recorder()
    mesh = MeshLoop(kernel(recorder))
    vips = VipLoop(kernel(recorder))
    async with asyncio.timeout(5), asyncio.TaskGroup() as group:
        running = [group.create_task(loop.run()) for loop in (mesh, vips)]
        mesh.resync()
        vips.follow_tasks([task(CLIENT_3, 8)])
        await asyncio.sleep(0)
        for loop in running:
            loop.cancel()
    assert recorder.done == []


@pytest.mark.parametrize("has_firewall", [True, False])
async def test_leaving_needs_no_engine(has_firewall: bool) -> None:
    recorder = Recorder()
    recorder.has_firewall = has_firewall
    await leave(kernel(recorder))
    assert "delete table ip swarmd" in recorder.written[0][1]


async def test_a_table_is_written_once_and_again_only_if_it_changed() -> None:
    recorder = Recorder()
    vips = VipLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(vips.run()):
        vips.follow(plane(3))
        vips.follow_tasks([task(CLIENT_3, 8)])
        await vips.written(CLIENT_3)
        vips.follow(plane(3))
        vips.follow_tasks([task(CLIENT_3, 8), task(WEB_1, 9)])
        await vips.written(WEB_1)
        vips.follow(without_tasks(plane(3), {WEB_2}))
        await vips.settled()
    assert [pid for pid, _ in recorder.written] == [8, 9, 8, 9]


async def test_a_containers_udp_flows_move_off_a_removed_backend() -> None:
    """Statsd behind a VIP: one socket for the life of a program, which may be silent at the moment."""
    recorder = Recorder()
    recorder.datagrams = (
        "udp      17 29 src=10.0.1.113 dst=10.0.1.200 sport=4 dport=8125 "
        "src=10.0.1.102 dst=10.0.1.113 sport=8125 dport=4 mark=0 use=1\n"
    )
    vips = VipLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(vips.run()):
        vips.follow(plane(3))
        vips.follow_tasks([task(CLIENT_3, 8)])
        await vips.written(CLIENT_3)
        vips.follow(without_tasks(plane(3), {WEB_2}))
        await vips.settled()
        assert "served { 10.0.1.200 . 10.0.1.101 }" in recorder.written[-1][1]
        await vips.move_idle_flows(["10.0.1.102"], {STACK})
    (pid, text) = recorder.written[-1]
    assert pid == 8
    assert "{ 10.0.1.113 . 4 . 10.0.1.200 . 8125 timeout 209s : " in text


async def test_a_container_that_was_started_again_gets_its_table_again() -> None:
    """A restart makes a new network namespace, which is empty."""
    recorder = Recorder()
    vips = VipLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(vips.run()):
        vips.follow(plane(3))
        vips.follow_tasks([task(CLIENT_3, 8)])
        await vips.written(CLIENT_3)
        vips.follow_tasks([task(CLIENT_3, 88)])
        await vips.written(CLIENT_3)
    assert [pid for pid, _ in recorder.written] == [8, 88]


async def test_a_plain_container_that_left_its_networks_runs_on_without_a_table() -> None:
    """A task's container would have ended."""
    recorder = Recorder()
    vips = VipLoop(kernel(recorder))
    plain = msgspec.structs.replace(task(CLIENT_3, 8), service_id=ServiceID(""))
    async with asyncio.timeout(5), beside(vips.run()):
        vips.follow(plane(3))
        vips.follow_tasks([plain, task(WEB_1, 9)])
        await vips.written(CLIENT_3)
        vips.follow_tasks([])
        await until(recorder, lambda: "chain" not in recorder.tables[8])
    pid, text = recorder.written[-1]
    assert pid == 8
    assert text == "".join(
        f"add table ip {name}\ndelete table ip {name}\n" for name in ("swarmd", "swarmd_flows")
    )


async def test_a_container_that_exits_does_not_block_the_tables_of_others(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Nor is it worth a word."""
    caplog.set_level("INFO")
    recorder = Recorder()
    recorder.gone = {8}
    vips = VipLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(vips.run()):
        vips.follow(plane(3))
        vips.follow_tasks([task(CLIENT_3, 8), task(WEB_1, 9)])
        await vips.written(WEB_1)
        vips.follow_tasks([task(WEB_1, 9)])
        await vips.settled()
    assert [pid for pid, _ in recorder.written] == [9]
    assert not caplog.records


async def test_nobody_waits_for_the_table_of_a_container_that_is_gone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Another node wants to stop a task, just when one of ours has ended by itself."""
    monkeypatch.setattr("swarmd.ingress.virtual_ips.loop.AGAIN_S", 1000.0)
    recorder = Recorder()
    recorder.gone = {8}
    vips = VipLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(vips.run()):
        vips.follow_tasks([task(CLIENT_3, 8), task(WEB_1, 9)])
        vips.follow(plane(3))
        await vips.settled()
    assert [pid for pid, _ in recorder.written] == [9]


async def test_a_rejected_table_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    """A kernel without NAT in namespaces, a container that took its rights away."""
    recorder = Recorder()
    recorder.refusing = {8}
    vips = VipLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(vips.run()):
        vips.follow(plane(3))
        vips.follow_tasks([task(CLIENT_3, 8), task(WEB_1, 9)])
        await vips.written(WEB_1)
    (said,) = caplog.records
    assert (said.levelname, said.getMessage()) == (
        "WARNING",
        "could not write a container's rules for virtual addresses",
    )


async def test_a_plane_without_networks_leaves_an_empty_mesh() -> None:
    recorder = Recorder()
    mesh = MeshLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(mesh.run()):
        mesh.follow(DataPlane())
        await mesh.settled()
    assert "add chain" not in recorder.written[0][1]
