"""The project as a stack of Docker's swarm, which a take-over brings to the simulated hosts."""

from swarmd.wire.arrival import ArrivingService
from tests.advice import Terminal
from tests.sim.commands import docker
from tests.sim.commands.judge import DATA, FILES
from tests.unit.daemon.helpers.arrival import Hosts, make_id, node, task

_PLACES = {"blog_db": ("h3", DATA), "blog_web": ("h2", FILES)}


def take_over(terminal: Terminal) -> None:
    hosts = Hosts(terminal)
    hosts.form(node("h1", "manager"), node("h2"), node("h3"))
    for spec in docker.read_specs("blog"):
        host, volume = _PLACES[spec["Name"]]
        hosts.put_rows(host, volume)
        service = ArrivingService(
            id=make_id(spec["Name"]), spec=spec, tasks=(task(1, host),), becomes_sticky=True
        )
        hosts.add(services=(service,))
    hosts.add(is_complete=True)
