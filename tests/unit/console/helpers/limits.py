"""The helpers of `test_limits` that other tests use too."""

from types import SimpleNamespace

from swarmd.model.names import NAMESPACE_LABEL
from tests.unit.api.fake_cluster import service
from tests.unit.console.helpers.access import PASSWORD, account
from tests.unit.console.parts import Daemon, Page


async def limited(
    daemon: Daemon, shared: SimpleNamespace, role: str = "deploy", scope: str = "shop"
) -> Page:
    rights = {"Stacks": [scope], "Grants": ["managers"] * (role == "deploy")}
    await daemon.api.ask("user_create", body=account(role) | rights)
    await shared.page.log_in(name="bob", password=PASSWORD)
    return shared.page


async def create(daemon: Daemon, stack: str, name: str = "web") -> str:
    spec = service(Name=f"{stack}_{name}", Labels={NAMESPACE_LABEL: stack})
    made = await daemon.api.create(spec)
    await daemon.cluster.settle()
    return made
