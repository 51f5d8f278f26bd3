"""Backups, routes and certificates in the list of problems."""

import pytest

from swarmd.health.find import find
from swarmd.health.problem import DAY, Facts
from swarmd.model.storage.operation import Phase
from swarmd.sim.fakes.crypto import SimCrypto
from tests.unit.health.helpers.find import CREATE, listed
from tests.unit.stacks.simulated import Shop
from tests.unit.volumes.helpers.operations import MINUTELY
from tests.unit.volumes.scene import Scene

pytestmark = pytest.mark.slow


def test_a_failed_backup_is_a_problem_and_an_overdue_one_follows_from_its_dead_host() -> None:
    scene = Scene()

    def backups(later: int = 0):
        found = find(scene.view, Facts(), SimCrypto(bytes), scene.view.time + later).problems
        return [
            (one.title, found.get(one.follows)) for one in found.values() if "of db.1" in one.title
        ]

    async def story() -> None:
        scene.world.storage.is_reachable = False
        await scene.reaches("backup", Phase.FAILED)
        assert backups() == [("the backup of db.1 failed", None)]
        scene.world.kill(scene.home, power=True)
        await scene.until(lambda: "is down" in scene.last("backup").problem)
        ((title, cause),) = backups(DAY)
        assert (title, cause.title) == ("the backup of db.1 is overdue", "h2 is down")

    scene.play(story, MINUTELY)


def test_the_closed_routes_of_a_service_are_one_problem(shop: Shop) -> None:
    routes = "--label swarmd.route=a.test:80,b.test:80 --label swarmd.route-auth=missing"
    shop.ok(f"{CREATE} web {routes} busybox")
    shop.wait(10)
    assert listed(shop) == ["critical: 2 routes of web have a fault"]
