"""A machine gets another address, or never had the one by which others reach it."""

import asyncio
import copy

import msgspec
import pytest

from swarmd.model.assignment import ManagerAddress
from swarmd.model.ids import ClusterID, NodeID
from swarmd.model.node import Role
from swarmd.net.streams import TLSNetwork
from swarmd.peers.address_change import elsewhere, placed
from swarmd.peers.identity import Identity
from tests.unit.daemon.swarm import Swarm

OTHER = ManagerAddress(node_id=NodeID("n2"), address="10.0.0.2:2377")
ME = ManagerAddress(node_id=NodeID("n1"), address="10.0.0.1:2377")


class Machine(TLSNetwork):
    """With these addresses, by the one that is reached from each."""

    def __init__(self, *own: str, ways: dict[str, str] | None = None) -> None:
        super().__init__()
        self.own = own
        self.ways = ways or {}

    def is_own(self, host: str) -> bool:
        return host in self.own

    def source_to(self, host: str) -> str:
        return self.ways.get(host, "")


def identity(**changes: object) -> Identity:
    plain = Identity(
        node_id=NodeID("n1"),
        cluster_id=ClusterID("c"),
        role=Role.MANAGER,
        certificate="",
        key="",
        trusted="",
        listen_address="0.0.0.0:2377",
        advertise_address="10.0.0.1:2377",
        is_address_own=True,
        managers=(ME, OTHER),
    )
    return msgspec.structs.replace(plain, **changes)


@pytest.mark.parametrize(
    ("before", "machine", "after"),
    [
        # it stays, or has gone and nothing took its place yet
        (identity(), Machine("10.0.0.1", "10.0.0.9"), identity()),
        (identity(), Machine(), identity()),
        # the way to the others counts, and that to everybody when they cannot be reached
        (
            identity(),
            Machine("10.0.0.9", "10.9.0.9", ways={"10.0.0.2": "10.0.0.9", "192.0.2.1": "10.9.0.9"}),
            identity(advertise_address="10.0.0.9:2377"),
        ),
        (
            identity(managers=(ME,)),
            Machine("10.9.0.9", ways={"192.0.2.1": "10.9.0.9"}),
            identity(managers=(ME,), advertise_address="10.9.0.9:2377"),
        ),
        # what was bound to the old address is bound to the new one
        (
            identity(listen_address="10.0.0.1:2377", data_path_address="10.0.0.1"),
            Machine("10.0.0.9", ways={"10.0.0.2": "10.0.0.9"}),
            identity(
                listen_address="10.0.0.9:2377",
                advertise_address="10.0.0.9:2377",
                data_path_address="10.0.0.9",
            ),
        ),
        # a cloud's public address was never the machine's own
        (
            identity(is_address_own=False),
            Machine("172.31.0.5", ways={"10.0.0.2": "172.31.0.5"}),
            identity(is_address_own=False),
        ),
        (identity(is_address_own=False), Machine("10.0.0.1"), identity()),
        (
            identity(advertise_address="[fd00::1]:2377", managers=()),
            Machine("fd00::9", ways={"2001:db8::1": "fd00::9"}),
            identity(advertise_address="[fd00::9]:2377", managers=()),
        ),
    ],
)
def test_a_node_is_where_the_others_reach_its_machine(
    before: Identity, machine: Machine, after: Identity
) -> None:
    if after.host != before.host:
        after = msgspec.structs.replace(after, home=before.host)
    assert placed(before, machine) == after


def test_a_node_goes_back_when_its_link_is_up_again() -> None:
    """A switch restarts, and networkd takes the address off the link meanwhile."""
    away = placed(identity(), Machine("10.9.0.9", ways={"10.0.0.2": "10.9.0.9"}))
    assert away.host == "10.9.0.9"
    further = placed(away, Machine("10.8.0.9", ways={"10.0.0.2": "10.8.0.9"}))
    assert further.host == "10.8.0.9"
    assert placed(further, Machine("10.8.0.9", "10.0.0.1")) == identity()


def test_a_node_does_not_move_from_a_private_address_to_a_public_one() -> None:
    out = {"10.0.0.2": "8.8.8.9", "192.0.2.1": "8.8.8.9"}
    assert placed(identity(), Machine("8.8.8.9", ways=out)) == identity()
    public = identity(advertise_address="8.8.8.8:2377")
    assert placed(public, Machine("8.8.8.9", ways=out)).host == "8.8.8.9"


def test_a_manager_is_called_where_its_gossip_comes_from() -> None:
    moved = msgspec.structs.replace(OTHER, address="10.0.0.7:2377")
    assert elsewhere((ME, OTHER), NodeID("n2"), "10.0.0.7:7946") == [ME, moved]
    assert elsewhere((ME, OTHER), NodeID("n9"), "10.0.0.7:7946") == [ME, OTHER]


@pytest.mark.parametrize(
    ("is_own", "listen", "door"),
    [
        (True, "0.0.0.0:2377", "10.0.0.1:2377"),
        (False, "0.0.0.0:2377", "127.0.0.1:2377"),
        (False, "[::]:2377", "[::1]:2377"),
        (False, "172.31.0.5:2400", "172.31.0.5:2400"),
    ],
)
def test_a_leader_behind_a_public_address_is_reached_by_its_own_agent(
    is_own: bool, listen: str, door: str
) -> None:
    assert identity(is_address_own=is_own, listen_address=listen).own_door == door


def test_the_kernel_knows_its_own_addresses() -> None:
    network = TLSNetwork()
    assert network.is_own("127.0.0.1")
    assert network.is_own("::1")
    assert not network.is_own("192.0.2.1")
    assert network.source_to("127.0.0.1") == "127.0.0.1"


def test_a_host_that_is_a_copy_of_another_is_told_of(
    swarm: Swarm, caplog: pytest.LogCaptureFixture
) -> None:
    """A virtual machine was cloned with its state directory: the two take turns as one node."""

    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        await asyncio.sleep(10)
        swarm.world.kill(swarm.third)
        swarm.third.host.disk.files = copy.deepcopy(swarm.second.host.disk.files)
        swarm.world.revive(swarm.third)
        assert await swarm.world.until(lambda: "two hosts use the same" in caplog.text, 120)

    swarm.loop.run_until_complete(story())


@pytest.mark.parametrize("said", ["", "10.0.0.7", "host.invalid:7946", "[fe80::1%\x1b]:7946"])
def test_gossip_moves_a_manager_to_nothing_but_an_ip_address(said: str) -> None:
    assert list(elsewhere((ME, OTHER), NodeID("n2"), said)) == [ME, OTHER]
