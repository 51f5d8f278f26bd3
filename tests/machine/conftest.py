"""Two managers of the lab, a client outside, and the virtual machine as host 3."""

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import engine_bin
from tests.real.swarm import RealSwarm
from tools.lab.lab import EngineOptions, Lab
from tools.lab.machine import Machine
from tools.lab.records import DEFAULT_SUBNET

__all__ = ["engine_bin"]

#: The managers' swarmd.  An emulated daemon is 40 times slower, so they would mark it down.
PATIENT = f"""#!{sys.executable}
import runpy
from msgspec.structs import force_setattr
from swarmd.dispatcher import nodes, sessions
from swarmd.gossip.settings import DEFAULTS
sessions.CONFIRM_S *= 30
sessions.DISCONNECTED_S *= 10
nodes.ENGINE_GRACE *= 10
force_setattr(DEFAULTS, "probe_interval_s", 6.0)
force_setattr(DEFAULTS, "probe_timeout_s", 2.0)
runpy.run_module("swarmd", run_name="__main__")
"""


@pytest.fixture(scope="module")
def swarm(
    engine_bin: Path, tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[RealSwarm]:
    """The hosts have addresses in the module's `SUBNET`, if it has one."""
    subnet = getattr(request.module, "SUBNET", DEFAULT_SUBNET)
    lab = Lab(os.environ.get("SWARMD_TEST_LAB", "boot"))
    lab.destroy()  # what an interrupted run left
    try:
        lab.create(2, engine=EngineOptions(program=str(engine_bin / "dockerd")), subnet=subnet)
        lab.create(4)
        folder = tmp_path_factory.mktemp("swarm")
        made = RealSwarm(lab, engine_bin / "docker", folder, nodes=2)
        (folder / "patient").write_text(PATIENT)
        (folder / "patient").chmod(0o755)
        for daemon in made.daemons.values():
            daemon.binary = folder / "patient"
        made.form(managers=2)
        yield made
    finally:
        lab.destroy()


@pytest.fixture(scope="module")
def machine(swarm: RealSwarm) -> Iterator[Machine]:
    """Just switched on."""
    files = Path(__file__).parents[2] / ".machine/trixie"
    if not (files / "disk").exists():
        pytest.fail(f"no disk in {files}: run `make booted`")
    made = Machine(swarm.lab, files, swarm.host(3), client=swarm.host(4))
    made.power_on()
    try:
        yield made
    finally:
        (files / "console").write_text(made.console())
        made.end()
