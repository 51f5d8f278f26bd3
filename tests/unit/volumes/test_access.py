"""Which node gets which password and which volume, and whose reports count."""

import hmac

import pytest

from swarmd.errors import NotPermittedError, PreconditionError
from swarmd.model.storage.operation import Operation, Phase
from swarmd.sim.workloads.client import answer
from swarmd.sim.world import Machine
from swarmd.volumes.messages import Report
from swarmd.volumes.orders import accepted, order_for
from swarmd.volumes.transfer import Ask
from tests.unit.volumes.scene import Scene


def report_of(operation: Operation, **more: object) -> Report:
    return Report(id=operation.id, run=operation.run, phase=operation.phase, **more)


def test_a_worker_gets_the_password_of_one_service_and_only_while_it_works() -> None:
    scene = Scene()

    async def story() -> None:
        crypto = scene.swarm.first.daemon._ports.crypto
        node_id = scene.home.node_id
        await scene.ask("backup")
        asked = report_of(await scene.reaches("backup", Phase.ONLINE))
        repository = order_for(scene.view, crypto, node_id, asked).repository
        derived = hmac.digest(b"a password that is long enough", b"db", "sha256").hex()
        assert repository.environment == {"RESTIC_PASSWORD": derived}
        assert derived not in repr(repository)
        with pytest.raises(NotPermittedError):
            order_for(scene.view, crypto, scene.other.node_id, asked)
        await scene.reaches("backup", Phase.DONE)
        await scene.until(lambda: scene.last("backup", "", 0).phase is Phase.ONLINE)
        for late in (asked, report_of(scene.last("backup", "", 0))):
            with pytest.raises(NotPermittedError):
                order_for(scene.view, crypto, node_id, late)

    scene.play(story)


def test_a_node_reports_only_on_its_own_operation() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.ask("move")
        move = await scene.reaches("move", Phase.ONLINE)
        assert accepted(scene.view, scene.home.node_id, report_of(move, is_done=True), 0) == ()
        long = report_of(move, error="\x1b[2J" + "x" * 10**6)
        (change,) = accepted(scene.view, scene.other.node_id, long, 0)
        assert (len(change.record.problem), change.record.problem.isprintable()) == (600, True)

    scene.play(story)


def test_a_node_sends_only_the_moving_volumes_and_only_to_their_new_node() -> None:
    scene = Scene()

    async def story() -> None:
        scene.home.engine.volume("private", {})
        scene.other.engine.copy_s = 1e9
        await scene.ask("move")
        move = await scene.reaches("move", Phase.ONLINE)

        async def fetch(machine: Machine, volume: str, *, is_final: bool = False) -> None:
            ask = Ask(run=move.run, volume=volume, is_final=is_final)
            address = f"{scene.home.host.address}:2377"
            transfers = machine.daemon.node._runner.transfers
            await answer(machine, transfers.receive(move, address, ask, "", lambda _: None))

        with pytest.raises(PreconditionError, match="has not told it of this move"):
            await fetch(scene.swarm.first, "data-1")
        with pytest.raises(PreconditionError, match="private is not part of this move"):
            await fetch(scene.other, "private")
        with pytest.raises(PreconditionError, match="runs with volume data-1"):
            await fetch(scene.other, "data-1", is_final=True)

    scene.play(story)
