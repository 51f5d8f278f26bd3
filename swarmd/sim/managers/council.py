"""Managers alone: Raft and the store on simulated hosts, without agents, engines and gossip.

Their state is exposed to faults and checked as in the full simulation, in a tenth of the time.
"""

import asyncio
import contextlib
from random import Random

import msgspec

from swarmd.errors import SwarmError
from swarmd.manager.manager import RaftLog
from swarmd.ports import Address, CertificateFacts, Connection, Credentials, Seconds
from swarmd.raft import identity
from swarmd.raft.interface import RaftID
from swarmd.raft.member import RaftDriver, RaftPorts
from swarmd.raft.seal import KeySealer
from swarmd.sim.fakes.chance import SimRandom
from swarmd.sim.fakes.crypto import SimCrypto
from swarmd.sim.fakes.disk import SimDisk
from swarmd.sim.fakes.net import SimNetwork
from swarmd.sim.host import Process
from swarmd.sim.loop import SimLoop
from swarmd.sim.world import RAFT, Machine, World
from swarmd.store.store import Store

PORT = 2377
#: Snapshots are frequent and few entries are kept, so that lagging followers need a snapshot.
CONFIG = msgspec.structs.replace(RAFT, snapshot_interval=40, keep_entries=10)
_DAY = 86_400 * 10**9


class Replica:
    """One manager's Raft member and store, for the lifetime of one process."""

    def __init__(self, council: Council, machine: Machine, process: Process) -> None:
        self._council = council
        self._machine = machine
        host = machine.host
        life = f"{council.seed} {machine.name} {machine.lives}"
        random = SimRandom(life)
        crypto = SimCrypto(random.token)
        self._disk = SimDisk(host.disk, lambda: process.is_alive, Random(f"disk {life}"))
        self._network = SimNetwork(council.fabric, process)
        self._credentials = _credentials(crypto, machine.name)
        sealer = KeySealer(crypto, b"key")
        raft_id = identity.read_id(self._disk)
        if raft_id is None:
            begin = identity.join if council.has_begun else identity.bootstrap
            raft_id = begin(self._disk, sealer, random, CONFIG)
            council.has_begun = True
        #: The member's id, which lasts as long as its disk.
        self.raft_id = raft_id
        self.store = Store(host.clock, machine.name)
        ports = RaftPorts(
            clock=host.clock,
            random=random,
            disk=self._disk,
            sealer=sealer,
            dial=self._dial,
            believes=lambda _peer: True,
        )
        self.raft = RaftDriver(raft_id, ports, self.store, CONFIG)
        #: The last term in which it was the leader and had caught up.
        self._caught_up_term: int | None = None

    async def run(self) -> None:
        """Run until the process is killed. Fatal errors of the Raft member propagate."""
        await self._network.listen(self._address, lambda: self._credentials, self._accept)
        async with asyncio.TaskGroup() as group:
            group.create_task(self.raft.run())
            group.create_task(self.store.run(RaftLog(self.raft)))
            group.create_task(self._catch_up())

    def is_leader(self) -> bool:
        """As `agreement.Replica`."""
        term = self.raft.leading_term()
        return term is not None and term == self._caught_up_term

    async def _catch_up(self) -> None:
        while True:
            term = self.raft.leading_term()
            if term is not None and term != self._caught_up_term:
                try:
                    await self.raft.barrier()
                except SwarmError as error:
                    self._council.trace("not caught up", self._machine.name, str(error))
                else:
                    self._caught_up_term = term
            await asyncio.sleep(0.05)

    @property
    def _address(self) -> Address:
        return Address(f"{self._machine.host.address}:{PORT}")

    async def _dial(self, raft_id: RaftID) -> Connection:
        address = self._council.address_of(raft_id)
        connection = await self._network.connect(address, self._credentials)
        connection.send(self.raft_id.encode())
        return connection

    async def _accept(self, connection: Connection) -> None:
        try:
            claimed = RaftID((await connection.receive()).decode())
        except ConnectionError:
            return
        await self.raft.attach(claimed, connection)


class Council(World):
    """A world whose processes are replicas."""

    def __init__(self, loop: SimLoop, seed: int, count: int) -> None:
        super().__init__(loop, seed, count)
        #: Whether a founder has written its disk. All later members join.
        self.has_begun = False
        #: The replicas that are running, by their host names.
        self.replicas: dict[str, Replica] = {}
        self._election_won = asyncio.Event()

    def start(self, machine: Machine) -> None:
        """Start a replica on a host that has power."""
        machine.lives += 1
        process = machine.host.process = Process(machine.host)
        self.trace("start", machine.name)
        process.spawn(self.live_out(machine, process, self._run_replica(machine, process)))

    async def _run_replica(self, machine: Machine, process: Process) -> None:
        replica = self.replicas[machine.name] = Replica(self, machine, process)
        replica.raft.subscribe(lambda: self._on_raft_change(replica))
        await replica.run()

    def _on_raft_change(self, replica: Replica) -> None:
        if replica.raft.leading_term() is not None and not replica.is_leader():
            self._election_won.set()

    async def new_leader(self, within_s: Seconds) -> None:
        """Wait until a replica wins an election, at most `within_s`."""
        self._election_won.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self._election_won.wait()

    def kill(self, machine: Machine, *, power: bool = False) -> None:
        """As `World.kill`."""
        super().kill(machine, power=power)
        self.replicas.pop(machine.name, None)

    def address_of(self, raft_id: RaftID) -> Address:
        """Where a member listens.  Raises ConnectionError if its disk is gone."""
        for machine in self.machines:
            replica = self.replicas.get(machine.name)
            if replica is not None and replica.raft_id == raft_id:
                return Address(f"{machine.host.address}:{PORT}")
        raise ConnectionError(f"no host has raft member {raft_id}")


def _credentials(crypto: SimCrypto, name: str) -> Credentials:
    root = crypto.new_root("council", 0)
    facts = CertificateFacts(
        node_id=name,
        organizational_unit="swarm-manager",
        cluster_id="council",
        serial="",
        not_before=0,
        not_after=_DAY * 365 * 100,
    )
    request, key = crypto.new_request()
    return Credentials(certificate=crypto.issue(request, root, facts), key=key)
