"""The helpers of `test_deployments` that other tests use too."""

from typing import Any

from tests.unit.cli.conftest import Ran
from tests.unit.stacks.simulated import Shop


def deploy(shop: Shop, services: dict[str, Any], flags: str = "", page: str = "one") -> Ran:
    return shop(f"stack deploy --detach=false {flags} {shop.write(services, page=page)}")


def images(shop: Shop) -> list[str]:
    shop.wait(0.01)  # the view is a follower's, which learns of a commit a little later
    view = shop.view
    return sorted(view.spec_of(t).image for t in view.tasks() if t.is_wanted and t.is_running)
