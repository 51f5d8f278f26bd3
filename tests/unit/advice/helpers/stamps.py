"""The helpers of `test_stamps` that other tests use too."""

from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.world import Machine
from tests.advice import find_commands
from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.backups import mount
from tests.unit.advice.helpers.daily import run

PATH = volume_path("blog_data")
POSTGRES = {**mount(), "image": "postgres:16", "volumes": ["data:/var/lib/postgresql/data"]}


def prune(host: Machine) -> None:
    """As a prune of volumes just after somebody has removed their holder."""
    engine = host.engine
    for container in [c for c in engine.containers.values() if c.status != "running"]:
        engine.lose(container.id)
    del engine.volumes["blog_data"], engine.directories[PATH]


def read_status(site: Site) -> str:
    return site.user.run(site.swarm.first, "swarmd status").out


def choose(site: Site, status: str) -> None:
    """Follow the first advice that chooses a copy."""
    run(site, next(command for command in find_commands(status) if " volume return " in command))


def forget_homes(site: Site) -> None:
    """Only the stamps are left to tell where the data is."""
    for host in site.world.machines[1:]:
        site.stop(host)
        for name in [name for name in host.host.disk.files if "homes" in name]:
            del host.host.disk.files[name]
