"""Five hosts with a manager each, as they are before anything befalls them."""

from pathlib import Path

from tests.real.small_disk import SmallDisk
from tests.real.swarm import RealSwarm
from tools.lab.clock import WallClock
from tools.lab.lab import EngineOptions, Lab

COUNT = 5
#: Managers whose disks can be filled; the others sync to the machine's own.
SMALL = (1, 2)
SIZE = "48m"
#: The manager whose wall clock can be set.
CLOCKED = 3


class Managers:
    """Of a new lab.

    `programs` is the folder of the engine's, `source` that of another version's package `swarmd`.
    """

    def __init__(self, lab: Lab, programs: Path, folder: Path, source: Path | None = None) -> None:
        lab.create(COUNT, engine=EngineOptions(program=str(programs / "dockerd"), image=""))
        self.lab = lab
        self.swarm = RealSwarm(lab, programs / "docker", folder, nodes=COUNT)
        self.disks = {number: SmallDisk(lab, self.swarm.host(number), SIZE) for number in SMALL}
        self.clock = WallClock(lab.host_folder(self.swarm.host(CLOCKED)) / "clock")
        self.swarm.daemons[CLOCKED].clock = self.clock
        for daemon in self.swarm.daemons.values():
            daemon.source = source
        self.swarm.form(managers=COUNT)

    @property
    def sockets(self) -> dict[int, Path]:
        """Of the managers, by number."""
        return {number: daemon.socket_path for number, daemon in self.swarm.daemons.items()}

    def heal(self) -> None:
        """Whatever was broken is whole, and every manager answers."""
        self.lab.heal()
        for disk in self.disks.values():
            disk.free()
        self.clock.set(0)
        self.swarm.start()

    def faults_in_logs(self) -> list[str]:
        """Exceptions that a manager did not expect."""
        logs = {n: daemon.log_path.read_text() for n, daemon in self.swarm.daemons.items()}
        return [
            f"manager {number}: {log[log.index('Traceback') :][:3000]}"
            for number, log in logs.items()
            if "Traceback" in log
        ]
