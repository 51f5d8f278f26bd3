"""The subnets that a user gives to an overlay."""

import json

import pytest
from msgspec.structs import replace

from swarmd.dispatcher.nodes import described
from swarmd.engine.version import ApiVersion
from swarmd.errors import BadRequestError, ConflictError, InvalidArgumentError, NotPermittedError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.network import VXLAN_IDS
from swarmd.model.node import NodeDescription, NodeState
from swarmd.store.entry import PutNode
from tests.unit.api.fake_cluster import Api, request


async def create(api: Api, *subnets: str, **more: object) -> dict[str, str]:
    body = {"Name": "n", "IPAM": {"Config": [{"Subnet": subnet} for subnet in subnets]}, **more}
    answer = await api.nouns.networks.create(request(body=body))
    assert isinstance(answer.body, bytes)
    return dict(json.loads(answer.body))


async def test_disjoint_subnets_get_a_vni_and_a_part_of_the_ipv6_subnet_each(api: Api) -> None:
    subnets = "10.9.0.0/24", "172.30.0.0/24", "10.8.0.0/24", "fd00::/118"
    answer = await create(api, *subnets, EnableIPv6=True, Options={VXLAN_IDS: "7,4097"})
    await api.cluster.settle()
    network = api.cluster.view().networks()[answer["Id"]]
    assert (network.vnis, answer["Warning"]) == ((7, 4097, 1052673), "")
    assert network.addresses(("10.8.0.5",)) == ("10.8.0.5", "fd00::205")
    with pytest.raises(ConflictError, match="1052673 is in use"):
        await create(api, Name="other", Options={VXLAN_IDS: "1052673"})


async def test_a_range_of_a_node_is_refused_unless_it_covers_the_whole_pool(api: Api) -> None:
    node = next(iter(api.cluster.view().nodes().values()))
    told = NodeDescription(hostname="far", subnets=("fd00::/64", "10.0.0.0/8", "10.7.0.0/16"))
    await api.cluster.commit(PutNode(record=replace(node, description=told)))
    with pytest.raises(NotPermittedError, match=r"overlaps 10.7.0.0/16, which node far uses"):
        await create(api, "10.7.3.0/24")
    assert (await create(api, "10.8.3.0/24"))["Warning"] == ""


@pytest.mark.parametrize(
    ("subnets", "more", "words"),
    [
        (("10.9.0.0/16", "10.8.0.0/24", "10.9.1.0/24"), {}, "10.9.1.0/24 overlap"),
        (("127.1.0.0/24",), {}, "loopback"),
        (("fe80::/64",), {"EnableIPv6": True}, "link-local"),
        (("fd73:7761:726d::/64",), {"EnableIPv6": True}, "WireGuard"),
        (("10.9.0.0/24", "10.9.1.0/24", "fd00::/120"), {"EnableIPv6": True}, "/119 or less"),
        (("10.9.0.0/24",), {"Driver": "macvlan", "Options": {"encrypted": ""}}, "cannot encrypt"),
        ((), {"Driver": "macvlan"}, "could get the same address: give it --subnet"),
        ((), {"Driver": "ipvlan", "Attachable": True}, "could get the same address"),
    ],
)
async def test_a_network_that_cannot_work_is_refused(
    api: Api, subnets: tuple[str, ...], more: dict[str, object], words: str
) -> None:
    with pytest.raises(InvalidArgumentError, match=words):
        await create(api, *subnets, **more)


async def test_the_engine_option_enables_ipv6_and_a_warning_names_unused_subnets(api: Api) -> None:
    options = {"com.docker.network.enable_ipv6": "true"}
    answer = await create(api, "fd00::/120", "fd01::/64", Options=options)
    assert "further IPv6 subnets have no effect" in answer["Warning"]


@pytest.mark.parametrize(
    ("field", "option", "stack", "minor", "has_ipv6"),
    [
        (False, "true", "", 51, False),
        (False, "true", "s", 51, False),
        (False, "true", "", 45, False),
        (False, "true", "s", 45, True),
        (True, "false", "", 51, True),
        (None, "T", "", 51, True),
        (None, "0", "", 51, False),
    ],
)
async def test_the_field_overrides_the_option_unless_the_client_cannot_omit_it(
    api: Api, *, field: bool | None, option: str, stack: str, minor: int, has_ipv6: bool
) -> None:
    body = {
        "Name": "n",
        "EnableIPv6": field,
        "Options": {"com.docker.network.enable_ipv6": option},
        "Labels": {NAMESPACE_LABEL: stack} if stack else {},
    }
    answer = await api.nouns.networks.create(request(body=body, version=ApiVersion(1, minor)))
    assert api.cluster.view().networks()[json.loads(answer.body)["Id"]].spec.enable_ipv6 is has_ipv6


async def test_the_ipv6_option_must_be_a_boolean(api: Api) -> None:
    with pytest.raises(BadRequestError, match="not a valid bool"):
        await create(api, Options={"com.docker.network.enable_ipv6": "yes"})


async def test_the_addresses_of_a_down_node_are_refused_but_not_its_routes(api: Api) -> None:
    node = next(iter(api.cluster.view().nodes().values()))
    told = NodeDescription(hostname="far", data_path_address="10.7.1.9", subnets=("10.7.0.0/16",))
    status = replace(node.status, state=NodeState.DOWN, addr="10.7.2.9")
    await api.cluster.commit(PutNode(record=replace(node, description=told, status=status)))
    for subnet in ("10.7.1.0/24", "10.7.2.0/24"):
        with pytest.raises(NotPermittedError, match="an address of node far, which is down"):
            await create(api, subnet)
    assert (await create(api, "10.7.3.0/24", "fd00::/64", EnableIPv6=True))["Warning"] == ""


async def test_no_node_can_claim_an_address_in_a_network_before_its_allocation(api: Api) -> None:
    answer = await create(api, "10.7.3.0/24")
    view = api.cluster.view()
    assert not view.networks()[answer["Id"]].subnets
    with pytest.raises(InvalidArgumentError, match="is inside network"):
        described(view, next(iter(view.nodes())), NodeDescription(data_path_address="10.7.3.9"))
