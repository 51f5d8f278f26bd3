"""What API 1.52 has added for swarms: the settings of swap, and a network's counts of addresses."""

import msgspec
import pytest
from msgspec.structs import replace

from swarmd.api.versions import EngineFacts, agreed, for_handler
from swarmd.dispatcher.control.addresses import free_addresses
from swarmd.engine.version import ApiVersion
from swarmd.model.user import Caller, Rights, UserRole
from swarmd.wire.container import container_request
from tests.unit.api.docker.helpers.networks import create, listed
from tests.unit.api.fake_cluster import request, service
from tests.unit.wire.helpers.container import ALONE, PLACE, TASK

OLD = ApiVersion(1, 51)
NEW = ApiVersion(1, 52)
MEMORY = 1 << 30


def with_swap(*, memory=MEMORY, labels=None, **settings):
    container = {"Image": "a", "Labels": labels or {}}
    resources = {"Limits": {"MemoryBytes": memory}, **settings}
    return service(TaskTemplate={"ContainerSpec": container, "Resources": resources})


def get_stored(api):
    view = api.cluster.view()
    return view.spec(view.service_named("web"))


@pytest.mark.parametrize(
    ("engine", "offered", "default"), [(45, 45, 45), (51, 51, 51), (53, 53, 51), (60, 57, 51)]
)
def test_only_a_client_that_asks_gets_a_later_version(engine, offered, default):
    facts = EngineFacts(newest=ApiVersion(1, engine), server="Docker")
    assert facts.headers["Api-Version"] == f"1.{offered}"
    version = agreed(None, facts)
    assert for_handler("container_inspect", None, version, facts.offered) == (1, default)
    assert for_handler("network_inspect", None, version, facts.offered) == (1, offered)
    assert for_handler("network_inspect", OLD, OLD, facts.offered) == OLD
    assert for_handler("service_create", None, version, facts.offered) >= NEW


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"SwapBytes": 0}, {"MemorySwap": MEMORY}),
        ({"SwapBytes": 5}, {"MemorySwap": MEMORY + 5}),
        ({"SwapBytes": -1, "MemorySwappiness": 60}, {"MemorySwap": -1, "MemorySwappiness": 60}),
        ({"MemorySwappiness": 0}, {"MemorySwappiness": 0}),
        ({"MemorySwappiness": -1}, {}),
    ],
)
async def test_swap_is_shown_as_sent_and_reaches_the_engine(api, settings, expected):
    await api.create(with_swap(**settings), version=NEW)
    shown = (await api.get("service_inspect", "web"))["Spec"]["TaskTemplate"]["Resources"]
    assert shown == {"Limits": {"MemoryBytes": MEMORY}, **settings}
    made = container_request(TASK, get_stored(api), PLACE, ALONE)
    config = msgspec.json.decode(made.body)["HostConfig"]
    assert {key: value for key, value in config.items() if "Swap" in key} == expected


@pytest.mark.parametrize(
    ("body", "words"),
    [
        (with_swap(memory=0, SwapBytes=0), "no memory-limit was set"),
        (with_swap(SwapBytes=-2), "or -1 for no limit"),
        (with_swap(SwapBytes=2**63 - 1), "or -1 for no limit"),
        (with_swap(MemorySwappiness=101), "give 0 to 100"),
        (with_swap(labels={"swarmd.memory-swap": "-1"}, SwapBytes=0), "exclude each other"),
    ],
)
async def test_swap_that_no_engine_would_take_is_refused(api, body, words):
    status, message = await api.refused("service_create", body=body, version=NEW)
    assert status == 400
    assert words in message


async def test_an_older_client_may_send_swap_back(api):
    await api.create(with_swap(SwapBytes=5), version=NEW)
    for swap_bytes, status in ((5, 200), (6, 501)):
        query = {"version": api.cluster.view().index}
        body = with_swap(SwapBytes=swap_bytes)
        answer = await api.ask("service_update", id="web", body=body, query=query, version=OLD)
        assert answer.status == status
    assert get_stored(api).swap_settings == (5, None)


@pytest.mark.parametrize(
    ("swap_bytes", "grants", "status"),
    [(MEMORY, (), 201), (MEMORY + 1, (), 403), (-1, (), 403), (-1, ("label=swarmd.*",), 201)],
)
async def test_more_swap_than_memory_needs_the_grant_of_its_label(api, swap_bytes, grants, status):
    caller = Caller(name="ci", rights=Rights(role=UserRole.DEPLOY, grants=("managers", *grants)))
    body = with_swap(SwapBytes=swap_bytes)
    body |= {"Name": "shop_web", "Labels": {"com.docker.stack.namespace": "shop"}}
    body["TaskTemplate"]["ContainerSpec"]["Image"] = "web:1"
    asked = replace(request(body=body, version=NEW), caller=caller)
    assert (await api.front.answer("service_create", asked)).status == status


async def inspect_network(api, version):
    documents = await api.nouns.networks.list(request(id="back", version=version))
    return next(one for one in map(msgspec.json.decode, documents) if one["Name"] == "back")


@pytest.mark.parametrize(
    ("config", "reserved", "available"),
    [
        ({}, 3, 253),
        ({"IPRange": "10.9.0.128/28"}, 3, 15),
        ({"AuxiliaryAddresses": {"printer": "10.9.0.9"}}, 4, 252),
    ],
)
async def test_a_network_counts_its_addresses(api, config, reserved, available):
    ipam = {"Config": [{"Subnet": "10.9.0.0/24", **config}, {"Subnet": "fd00:9::/64"}]}
    body = {"Name": "back", "Driver": "overlay", "EnableIPv6": True, "IPAM": ipam}
    identity = await create(api, body)
    template = {"ContainerSpec": {"Image": "a"}, "Networks": [{"Target": "back"}]}
    await api.create(service(TaskTemplate=template))
    await api.cluster.settle()
    view = api.cluster.view()
    held = len(view.holders(identity))
    assert held >= 3  # two tasks and a virtual address
    left = available - held
    assert left == len(list(free_addresses(view.network(identity), view.holders(identity))))
    assert (await inspect_network(api, NEW))["Status"]["IPAM"]["Subnets"] == {
        "10.9.0.0/24": {"IPsInUse": reserved + held, "DynamicIPsAvailable": left},
        "fd00:9::/64": {"IPsInUse": 2 + held, "DynamicIPsAvailable": left},
    }
    assert "Status" not in await inspect_network(api, OLD)
    assert not any("Status" in network for network in await listed(api, NEW))
