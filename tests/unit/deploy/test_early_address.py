"""The address that `up` asks for during a build."""

import pytest

from swarmd.client.http import Client
from swarmd.deploy.up import addresses, prefetch_node_addresses
from tests.unit.cli.canned import Answer, serving

PORT = {"TargetPort": 80, "PublishedPort": 80, "Protocol": "tcp"}
SERVICE = {
    "Spec": {"Name": "shop_web", "Labels": {}, "EndpointSpec": {"Ports": [PORT]}},
    "ServiceStatus": {"RunningTasks": 1},
}


@pytest.mark.parametrize(
    ("status", "is_same_manager", "shown"),
    [(200, True, "early"), (500, True, "late"), (200, False, "late")],
)
def test_an_early_address_is_shown_only_if_it_holds(
    tmp_path, status, is_same_manager, shown
) -> None:
    infos = [
        Answer({"Swarm": {"NodeAddr": "early"}}, status),
        Answer({"Swarm": {"NodeAddr": "late"}}),
    ]
    with serving(tmp_path, {"GET /info": infos, "GET /services": Answer([SERVICE])}) as daemon:
        client = Client(daemon.host)
        with prefetch_node_addresses(client) as found:
            pass
        if not is_same_manager:
            found["former"] = found.pop(daemon.host)
        assert list(addresses(client, "shop", found)) == [("web", f"{shown}:80 → 80/tcp")]
