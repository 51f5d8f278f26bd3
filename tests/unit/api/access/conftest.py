"""Two stacks, deployed by root.  All that is the bank's has `bank` in it."""

import base64

import pytest

from swarmd.store.entry import PutNode
from tests.unit.api.access.parts import Client, owned, spec
from tests.unit.api.fake_cluster import Api, worker


@pytest.fixture
async def root(api: Api) -> Client:
    root = Client(api)
    await api.cluster.commit(PutNode(record=worker("n2")))
    await root.ok("POST /networks/create", {"Name": "proxy", "Driver": "overlay"})
    for stack in ("shop", "bank"):
        data = base64.b64encode(f"{stack}-data".encode()).decode()
        await root.ok("POST /networks/create", owned(f"{stack}_net", Driver="overlay"))
        await root.ok("POST /secrets/create", owned(f"{stack}_key", Data=data))
        await root.ok("POST /configs/create", owned(f"{stack}_conf", Data=data))
        networks = [{"Target": f"{stack}_net", "Aliases": ["db", "postgres"]}]
        if stack == "bank":
            networks.append({"Target": "proxy", "Aliases": ["bankdb"]})
        container = {
            "Env": [f"PASSWORD={stack}-hidden"],
            "Mounts": [{"Type": "volume", "Source": f"{stack}_data", "Target": "/data"}],
        }
        template = {"Networks": networks, "Placement": {"Constraints": ["node.role==worker"]}}
        labels = {"swarmd.sticky": "yes"}
        body = spec(f"{stack}_db", container=container, template=template, labels=labels)
        await root.ok("POST /services/create", body)
    await api.cluster.settle()
    return root
