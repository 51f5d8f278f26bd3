"""What `swarmd up` costs when nothing has changed, in counts that do not depend on the machine."""

import subprocess
import sys

import pytest

from swarmd.client.http import Client
from tests.unit.stacks.helpers.bad_up import PORT, deploy
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow


def test_the_requests_for_an_unchanged_project(shop: Shop) -> None:
    """Each is a round trip for every user.  A feature that is off should add none."""
    deploy(shop, web=PORT)
    requests = []

    def record(_client, method, path, *args, **kwargs):
        requests.append(f"{method} {path}")
        return shop.call(method, path, *args, **kwargs)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Client, "call", record)
        assert "Nothing had to change" in deploy(shop).out
    stack = "/swarmd/stacks/shop"
    assert requests == [
        # the plan
        f"GET {stack}/project",
        "GET /services",
        "GET /nodes",
        "GET /networks",  # even the default network may be shared with Compose
        f"GET {stack}/progress",
        f"POST {stack}/pull",
        "GET /swarmd/volumes",
        "GET /swarmd/versions",
        f"POST {stack}/pull",
        "GET /swarmd/services/shop_web/versions",
        # the rehearsal
        "GET /services",
        "GET /networks",
        "POST /swarmd/plan",
        "GET /swarmd/expiries",
        # the deployment, which reads again because a build may have taken long
        "GET /services",
        "GET /networks",
        "POST /swarmd/plan",
        f"POST {stack}/deploy",
        # the wait
        f"GET {stack}/progress",
        f"GET {stack}/progress",
        # missing backups, and the addresses
        "GET /swarmd/operations",
        "GET /services",
        "GET /info",
    ]


def test_up_does_not_import_what_only_some_runs_need() -> None:
    code = "import sys, swarmd.cli.main, swarmd.cli.commands.project; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert not set(loaded) & {
        "asyncio",
        "logging",
        "ssl",
        "swarmd.cli.commands.service.logs",
        "swarmd.cli.commands.stack.manage",
        "swarmd.cli.plan.run",
        "swarmd.deploy.checkout",
        "swarmd.deploy.git",
        "swarmd.deploy.ship.push",
        "swarmd.deploy.take_over.switch",
        "swarmd.model.spec",
    }


def test_the_imports_of_up_start_no_garbage_collection() -> None:
    code = (
        "import gc, swarmd.cli.main as cli; gc.collect(); "
        "gc.callbacks.append(lambda *_: gc.get_freeze_count() > frozen or print('collecting')); "
        "frozen = gc.get_freeze_count(); cli.main()"
    )
    printed = subprocess.check_output([sys.executable, "-c", code, "up", "--help"], text=True)
    assert "collecting" not in printed
