"""Pools for mirrors on the lab's hosts."""

import contextlib
import shutil
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest

from tests.real.pages import run_in_shell
from tests.real.swarm import COMMAND_S, RealSwarm


def require_btrfs() -> None:
    if not shutil.which("mkfs.btrfs", path="/usr/sbin:/sbin"):
        pytest.fail("btrfs is not installed: run `tools/system test`")


def run_on(
    swarm: RealSwarm, number: int, command: str, status: int = 0, timeout_s: float = COMMAND_S
) -> str:
    """The output of a command in that host's shell."""
    printed, actual = run_in_shell(swarm, number, command, Path("/"), timeout_s)
    assert actual == status, f"{command}\n{printed}"
    return printed


@contextlib.contextmanager
def cleaning_pools(swarm: RealSwarm) -> Iterator[None]:
    """At the end the hosts are reset, and have no pool."""
    require_btrfs()
    try:
        yield
    finally:
        swarm.power_off()
        for number in swarm.numbers:
            folder = swarm.lab.host_folder(swarm.host(number))
            (folder / "etc/fstab").unlink(missing_ok=True)
            (folder / "docker/volumes-pool.img").unlink(missing_ok=True)
            shutil.rmtree(folder / "docker/volumes-pool", ignore_errors=True)
        swarm.reset()


def boot(swarm: RealSwarm, number: int) -> None:
    """Power a host on, and start swarmd.  No init mounts the pool here, so swarmd has to."""
    swarm.lab.poweron(swarm.host(number))
    swarm.start(number)


def await_copies(swarm: RealSwarm, number: int) -> None:
    """Until every mirror has all that was written so far."""
    now = time.time()  # noqa: TID251 - the hosts share this clock

    def is_copied() -> bool:
        mirrors = swarm.daemons[number].get("/swarmd/operations").get("Mirrors", ())
        times = [mirror["Time"] for mirror in mirrors]
        return bool(times) and all(
            at and datetime.fromisoformat(at).timestamp() > now for at in times
        )

    swarm.eventually("the mirrors have copies", is_copied, 300)
