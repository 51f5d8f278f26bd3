"""The helpers of `test_old_copies` that other tests use too."""

from swarmd.sim.fakes.engine_state import volume_path
from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.daily import run

NEW_ROW = "a row from after the move"
ROLLBACK = "swarmd stack rollback --no-resolve-image blog"
CREATE = (
    "swarmd service create -d --no-resolve-image --constraint node.role==worker "
    "--mount source=blog_data,target=/data"
)


def move_and_write(site: Site, service: str) -> None:
    run(site, f"swarmd volume move {service} h3")
    site.world.machines[2].engine.directories[volume_path("blog_data")] += (NEW_ROW,)


def list_hosts(site: Site) -> list[str]:
    """The hosts on which a container runs with the volume."""
    site.user.wait(15)
    view = site.swarm.first.daemon.view()
    tasks = (task for service in view.services() for task in view.tasks_of(service).values())
    return sorted({view.node(task.node_id).hostname for task in tasks if task.is_running})
