"""A project as `swarmd up` leaves it, on a manager without an engine."""

from msgspec.structs import replace

from swarmd.client.http import Client
from swarmd.console import chores
from swarmd.console.applications import identify_files
from swarmd.model.deployment.stack import AtomicState
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.stacks.content import revisions
from swarmd.store.entry import PutStackRevision
from tests.unit.api.fake_cluster import service
from tests.unit.console.parts import Daemon

COMPOSE = """services:
  web:
    image: busybox:1 # the site
    environment: [PASSWORD]

  worker:
    image: busybox:${TAG}
"""


def edit_project(host: str, **fields: object) -> None:
    """This blocks, so the daemon needs another thread."""
    client = Client(host)
    base = identify_files(chores._fetch_project(client, "shop"))
    chore = {"stack": "shop", "action": "edit", "base": base, **fields}
    chores.run(client, {**chore, "version": chores.run(client, chore)["version"]})


def deploy_project(host: str) -> None:
    """Revision 1 only stores the files, and revision 2 deploys them."""
    spec = service("shop_web", 1) | {"Labels": {NAMESPACE_LABEL: "shop"}}
    variables = {"PASSWORD": "sesame", "TAG": "1"}
    inputs = {"Folder": "/shop", "MainFiles": ["compose.yaml"], "Variables": variables}
    body = {
        "Seed": "shop",
        "Requests": [{"Method": "POST", "Path": "/services/create", "Body": spec}],
        "Files": [{"Name": "compose.yaml", "Text": COMPOSE, "Inputs": inputs}],
    }
    Client(host).post("/swarmd/stacks/shop/deploy", body)
    edit_project(host)


async def succeed(daemon: Daemon) -> None:
    """What the leader does when the newest deployment works."""
    await daemon.cluster.settle()
    last = revisions(daemon.cluster.view(), "shop")[-1]
    record = replace(last, atomic=replace(last.atomic, state=AtomicState.SUCCEEDED))
    await daemon.cluster.commit(PutStackRevision(record=record))


async def take_back(daemon: Daemon) -> None:
    """What the leader does when the newest deployment fails."""
    last = revisions(daemon.cluster.view(), "shop")[-1]
    query = {"to": str(last.number - 1)}
    assert (await daemon.api.ask("stack_rollback", id="shop", query=query)).status == 200
    undone = replace(last.atomic, state=AtomicState.UNDONE)
    record = replace(last, atomic=undone, outcome="failed: web exited")
    await daemon.cluster.commit(PutStackRevision(record=record))
