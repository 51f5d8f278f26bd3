"""The cluster's networks, as the merged paths ask for them."""

import re

import msgspec
import pytest

from swarmd.api import respond
from swarmd.api.docker.network_members import members
from swarmd.dispatcher.feed.build import network_part, service_parts
from swarmd.engine.version import ApiVersion
from swarmd.errors import (
    ConflictError,
    InvalidArgumentError,
    NotFoundError,
    PreconditionError,
)
from swarmd.model.ids import NetworkID, RequestID, ServiceID, TaskID
from swarmd.model.networking.standalone import StandaloneContainer
from swarmd.model.task import Attachment
from swarmd.store.entry import PutCluster, PutContainer
from swarmd.store.tables import RESULTS_KEPT
from tests.unit.api.docker.helpers.networks import create, listed, refusal
from tests.unit.api.fake_cluster import Api, request, service
from tests.unit.compose.files import service as service_file
from tests.unit.compose.files import stack

NET1 = {"Name": "net1", "Driver": "overlay", "Attachable": True, "Labels": {"k": "v"}}


async def test_a_network_is_shown_as_docker_shows_it(api: Api) -> None:
    """The JSON of the reference's appendix: on a manager without a local endpoint."""
    identity = await create(api, NET1)
    await api.cluster.settle()
    _, shown = await listed(api)
    assert shown.pop("Created").startswith("2026-11-21T05:49:43")
    assert shown == {
        "Name": "net1",
        "Id": identity,
        "Scope": "swarm",
        "Driver": "overlay",
        "EnableIPv4": True,
        "EnableIPv6": False,
        "IPAM": {
            "Driver": "default",
            "Options": None,
            "Config": [{"Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1"}],
        },
        "Internal": False,
        "Attachable": True,
        "Ingress": False,
        "ConfigFrom": {"Network": ""},
        "ConfigOnly": False,
        "Containers": None,
        "Options": {"com.docker.network.driver.overlay.vxlanid_list": "1052673"},
        "Labels": {"k": "v"},
    }


async def test_who_is_in_a_network_is_shown_to_who_inspects_it(api: Api) -> None:
    """With `--verbose` the services too, with the tasks of all nodes."""
    await create(api, {"Name": "back", "Driver": "overlay"})
    template = {"ContainerSpec": {"Image": "i"}, "Networks": [{"Target": "back"}]}
    await api.create(service(replicas=1, TaskTemplate=template))
    await api.cluster.settle()

    shown = {}
    for verbose in ("0", "1"):
        asked = request(id="back", query={"verbose": verbose})
        documents = map(msgspec.json.decode, await api.nouns.networks.list(asked))
        shown[verbose] = {network["Name"]: network for network in documents}
    assert shown["0"]["back"]["Peers"] == [{"Name": "n1", "IP": "10.1.0.1"}]
    assert "Services" not in shown["0"]["back"]
    assert list(shown["1"]) == ["back"]
    (task,) = api.cluster.tables.tasks()
    assert shown["1"]["back"]["Services"] == {
        "web": {
            "VIP": "10.0.1.2",
            "Ports": [],
            "LocalLBIndex": 0,
            "Tasks": [
                {
                    "Name": f"web.1.{task.id}",
                    "EndpointID": "",
                    "EndpointIP": "10.0.1.3",
                    "Info": {"Host IP": "10.1.0.1"},
                }
            ],
        }
    }


async def test_a_network_without_labels_shows_none(api: Api) -> None:
    await create(api, {"Name": "bare", "Driver": "overlay"})
    assert (await listed(api))[1]["Labels"] is None


async def test_what_is_null_is_as_good_as_absent(api: Api) -> None:
    """The SDK for Python writes out all that it does not set."""
    config = {"Subnet": "10.9.0.0/24", "IPRange": None, "Gateway": None, "AuxiliaryAddresses": None}
    nothing = dict.fromkeys(("Labels", "Options", "Ingress", "ConfigFrom", "EnableIPv6"))
    ipam = {"Driver": "default", "Config": [config], "Options": None}
    await create(api, {"Name": "n", "Driver": "overlay", "IPAM": ipam, **nothing})
    await api.cluster.settle()
    assert (await listed(api))[1]["IPAM"]["Config"] == [
        {"Subnet": "10.9.0.0/24", "Gateway": "10.9.0.1"}
    ]


async def test_addresses_of_a_compose_file_that_others_have_are_set_aside(api: Api) -> None:
    pool = "{subnet: 10.9.0.0/24, aux_addresses: {router: 10.9.0.2}}"
    more = f"networks: {{lan: {{ipam: {{config: [{pool}]}}}}}}"
    await create(api, stack(service_file("networks: [lan]", more=more)).networks["shop_lan"])
    await api.cluster.settle()
    assert (await listed(api))[1]["IPAM"]["Config"] == [
        {
            "Subnet": "10.9.0.0/24",
            "Gateway": "10.9.0.1",
            "AuxiliaryAddresses": {"router": "10.9.0.2"},
        }
    ]


async def test_who_looks_for_a_service_s_network_finds_the_engines_own(api: Api) -> None:
    """`docker service create --network host` asks for it in the scope of the swarm."""
    documents = await api.nouns.networks.list(request(query={"scope": "swarm"}))
    shown = [msgspec.json.decode(document) for document in documents]
    assert [network["Name"] for network in shown] == ["ingress", "host", "bridge"]
    assert shown[1]["Id"] == shown[1]["Driver"] == "host"
    assert shown[1]["Labels"] == {"com.docker.swarm.predefined": "true"}
    identity = await api.create(
        service(TaskTemplate={"ContainerSpec": {"Image": "i"}, "Networks": [{"Target": "host"}]})
    )
    assert api.cluster.view().services()[ServiceID(identity)].virtual_ips == ()


async def test_an_older_client_does_not_hear_of_ipv4(api: Api) -> None:
    (shown,) = await listed(api, ApiVersion(1, 47))
    assert "EnableIPv4" not in shown


@pytest.mark.parametrize(
    ("body", "status", "message"),
    [
        ({"Name": "ingress", "Driver": "overlay"}, 409, "network with name ingress already exists"),
        (
            {"Name": "a b", "Driver": "overlay"},
            400,
            "rpc error: code = InvalidArgument desc = name must be valid as a DNS name component",
        ),
        (
            {"Name": "two", "Ingress": True},
            409,
            "rpc error: code = AlreadyExists desc = ingress network (ingressid) is already present",
        ),
        (
            {"Name": "two", "Ingress": True, "Attachable": True},
            400,
            "rpc error: code = InvalidArgument desc = ingress network cannot be attachable",
        ),
        (
            {"Name": "two", "Ingress": True, "Driver": "bridge"},
            501,
            (
                "rpc error: code = Unimplemented desc = only overlay driver is currently supported for "
                "ingress network"
            ),
        ),
        (
            {"Name": "bridge", "Driver": "overlay"},
            403,
            "operation is not permitted on predefined bridge network ",
        ),
        (
            {"Name": "n", "IPAM": {"Config": [{"Subnet": "zz"}]}},
            400,
            "invalid network config:\ninvalid subnet zz: invalid CIDR block notation",
        ),
        (
            {"Name": "n", "IPAM": {"Config": [{"Subnet": "10.0.0.0/16"}]}},
            403,
            "Pool overlaps with other one on this address space",
        ),
        (
            {"Name": "n", "IPAM": {"Config": [{"Subnet": "10.9.0.0/24", "Gateway": "10.8.0.1"}]}},
            400,
            (
                "invalid network config:\ninvalid gateway 10.8.0.1: parent subnet 10.9.0.0/24 "
                "doesn't contain this address"
            ),
        ),
        (
            {"Name": "n", "IPAM": {"Config": [{"Subnet": "10.9.0.5/24"}, {}]}},
            400,
            (
                "invalid network config:\n* invalid subnet 10.9.0.5/24: it should be 10.9.0.0/24\n"
                "* invalid subnet : invalid CIDR block notation"
            ),
        ),
        (
            {
                "Name": "n",
                "IPAM": {"Config": [{"Subnet": "10.9.0.0/24", "IPRange": "10.8.0.3/16"}]},
            },
            400,
            (
                "invalid network config:\n"
                "* invalid ip-range 10.8.0.3/16: CIDR block is bigger than its parent subnet "
                "10.9.0.0/24\n"
                "* invalid ip-range 10.8.0.3/16: parent subnet 10.9.0.0/24 doesn't contain ip-range\n"
                "* invalid ip-range 10.8.0.3/16: it should be 10.8.0.0/16"
            ),
        ),
        (
            {
                "Name": "n",
                "IPAM": {"Config": [{"Subnet": "10.9.0.0/24", "AuxiliaryAddresses": {"a": "x"}}]},
            },
            400,
            "invalid network config:\ninvalid auxiliary address a: invalid address",
        ),
        (
            {"Name": "n", "EnableIPv4": False},
            400,
            "IPv4 cannot be disabled in a Swarm scoped network",
        ),
        ({"Name": "n", "Driver": "nosuch"}, 404, 'plugin "nosuch" not found'),
        (
            {
                "Name": "n",
                "Driver": "macvlan",
                "ConfigFrom": {"Network": "x"},
                "Options": {"a": "b"},
            },
            403,
            (
                "network driver options are not supported if the network depends on a configuration "
                "network"
            ),
        ),
        ({"Name": ""}, 400, "invalid name: name is empty"),
        ({"Name": 5}, 400, "invalid JSON: Expected `str`, got `int` - at `$.Name`"),
    ],
)
async def test_a_create_is_refused_in_docker_s_words(
    api: Api, body: object, status: int, message: str
) -> None:
    answer = await refusal(api, body)
    assert (answer.status, answer.body) == (status, respond.error(status, message).body)


MTU = "com.docker.network.driver.mtu"
VXLAN_IDS = "com.docker.network.driver.overlay.vxlanid_list"


@pytest.mark.parametrize(
    ("parts", "status", "cause"),
    [
        ({"Options": {MTU: "9k"}}, 400, f"'9k' of {MTU}.* 68 to 65535"),
        ({"Options": {MTU: "67"}}, 400, f"'67' of {MTU}.* 68 to 65535"),
        (
            {"EnableIPv6": True, "Options": {MTU: "1279"}},
            400,
            f"'1279' of {MTU}.* 1280 to 65535.*IPv6",
        ),
        ({"Options": {VXLAN_IDS: "5,6"}}, 400, f"'5,6' of {VXLAN_IDS}.* 1 to 16777215"),
        ({"Driver": "host"}, 403, "only one instance of 'host'.*--network host"),
        ({"IPAM": {"Config": [{"Subnet": "fd00::/64"}]}}, 400, "needs --ipv6"),
        (
            {"EnableIPv6": True, "IPAM": {"Config": [{"Subnet": "fd00::/121"}]}},
            400,
            "fd00::/121 has fewer addresses.*/120",
        ),
    ],
)
async def test_a_create_that_cannot_work_is_refused_with_its_cause(
    api: Api, parts: dict[str, object], status: int, cause: str
) -> None:
    answer = await refusal(api, {"Name": "n", **parts})
    assert answer.status == status
    assert re.search(cause, msgspec.json.decode(answer.body)["message"])


@pytest.mark.parametrize(
    "body",
    [
        {"Name": "n", "ConfigFrom": {"Network": "x"}},
        {"Name": "n", "IPAM": {"Driver": "dhcp"}},
    ],
)
async def test_what_is_not_done_yet_is_refused_and_not_ignored(api: Api, body: object) -> None:
    answer = await refusal(api, body)
    assert answer.status == 501
    assert isinstance(answer.body, bytes)
    assert b"not supported yet" in answer.body


async def test_a_subnet_of_the_user_s_choice_is_used(api: Api) -> None:
    config = {"Subnet": "172.30.5.0/24", "Gateway": "172.30.5.254"}
    await create(api, {"Name": "n", "IPAM": {"Driver": "default", "Config": [config]}})
    await api.cluster.settle()
    _, shown = await listed(api)
    assert shown["IPAM"]["Config"] == [config]


async def test_a_network_in_use_stays(api: Api) -> None:
    identity = await create(api, NET1)
    template = {"ContainerSpec": {"Image": "busybox"}, "Networks": [{"Target": "net1"}]}
    service_id = await api.create(service(TaskTemplate=template, replicas=1))
    await api.cluster.settle()
    with pytest.raises(PreconditionError, match=f"{identity} is in use by service {service_id}"):
        await api.nouns.networks.remove(identity, request())
    alone = service(TaskTemplate={"ContainerSpec": {"Image": "busybox"}}, replicas=1)
    version = str(api.cluster.view().services()[ServiceID(service_id)].meta.version)
    await api.ask("service_update", id="web", body=alone, query={"version": version})
    with pytest.raises(PreconditionError, match=f"network {identity} is in use by task "):
        await api.nouns.networks.remove(identity, request())
    await api.ask("service_remove", id="web")
    assert (await api.nouns.networks.remove(identity, request())).status == 204
    with pytest.raises(NotFoundError):
        await api.nouns.networks.remove(identity, request())


async def test_the_ingress_network_stays_while_ports_are_published(api: Api) -> None:
    ports = {"Ports": [{"TargetPort": 80, "PublishedPort": 80}]}
    identity = await api.create(service(EndpointSpec=ports))
    with pytest.raises(PreconditionError, match=f"because service {identity} depends on it"):
        await api.nouns.networks.remove("ingressid", request())
    await api.ask("service_remove", id="web")
    assert (await api.nouns.networks.remove("ingressid", request())).status == 204
    status, message = await api.refused("service_create", body=service("b", EndpointSpec=ports))
    assert status == 400
    assert message.endswith("service needs ingress network, but no ingress network is present")


async def test_two_networks_of_one_name_are_refused_whatever_their_case(api: Api) -> None:
    await create(api, NET1)
    with pytest.raises(ConflictError):
        await api.nouns.networks.create(request(body={**NET1, "Name": "NET1"}))


async def test_a_network_replaces_none_whose_request_had_its_name(api: Api) -> None:
    """So long ago that the answer was forgotten."""
    named = {"x-swarmd-request-id": "1"}
    await api.nouns.networks.create(request(body=NET1, headers=named))
    for number in range(RESULTS_KEPT):
        api.cluster.tables.remember(RequestID(f"later {number}"), api.cluster.tables.index)
    with pytest.raises(InvalidArgumentError, match="used before"):
        await api.nouns.networks.create(request(body={**NET1, "Name": "net2"}, headers=named))


@pytest.mark.parametrize("is_running", [True, False])
async def test_a_network_goes_with_containers_that_do_not_run_and_stays_for_others(
    is_running: bool, api: Api
) -> None:
    identity = await create(api, {"Name": "back", "Driver": "overlay", "Attachable": True})
    await api.cluster.settle()
    node = next(iter(api.cluster.view().nodes()))
    there = Attachment(network_id=NetworkID(identity), addresses=("10.0.1.9",))
    container = StandaloneContainer(
        id=TaskID("p"),
        node_id=node,
        is_running=is_running,
        names=("proxy",),
        attachments=(there,),
    )
    await api.cluster.commit(PutContainer(record=container))
    if is_running:
        (back,) = [
            n
            for d in await api.nouns.networks.list(request(id="back", query={"verbose": "1"}))
            if (n := msgspec.json.decode(d))["Name"] == "back"
        ]
        assert [peer["Name"] for peer in back["Peers"]] == [node[:12]]
        (shown,) = back["Services"][""]["Tasks"]
        assert (shown["Name"], shown["EndpointIP"]) == ("proxy", "10.0.1.9")
        text = f"network {identity} is in use by task p: .*disconnect container proxy on node "
        with pytest.raises(PreconditionError, match=text):
            await api.nouns.networks.remove("back", request())
    else:
        await api.nouns.networks.remove("back", request())
        assert api.cluster.view().containers() == {}


@pytest.mark.parametrize(
    ("parts", "words"),
    [
        (
            {"Attachable": True, "IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}},
            b"standalone containers cannot join",
        ),
        (
            {"EnableIPv6": True, "IPAM": {"Config": [{"Subnet": "fd00::/64"}]}},
            b"share an IPv6 subnet",
        ),
    ],
)
async def test_nodes_share_no_more_than_the_managers_can_give(
    api: Api, parts: dict[str, object], words: bytes
) -> None:
    answer = await refusal(api, {"Name": "n", "Driver": "macvlan", **parts})
    assert answer.status == 501
    assert isinstance(answer.body, bytes)
    assert words in answer.body


async def test_a_swarm_may_encrypt_whatever_is_made_from_now_on(api: Api) -> None:
    await create(api, {"Name": "before"})
    cluster = api.cluster.view().cluster
    assert cluster is not None
    spec = msgspec.structs.replace(cluster.spec, labels={"swarmd.encrypt-data": "yes"})
    await api.cluster.commit(PutCluster(record=msgspec.structs.replace(cluster, spec=spec)))
    await create(api, {"Name": "after"})
    shown = {one["Name"]: "encrypted" in (one["Options"] or {}) for one in await listed(api)}
    assert shown == {"ingress": False, "before": False, "after": True}


@pytest.mark.parametrize(("label", "ipv6"), [("", None), ("no", None), ("yes", "fd00::2")])
async def test_only_a_service_that_asks_has_a_virtual_ipv6_address(
    api: Api, label: str, ipv6: str | None
) -> None:
    ipam = {"Config": [{"Subnet": "fd00::/64"}]}
    network_id = NetworkID(await create(api, {**NET1, "EnableIPv6": True, "IPAM": ipam}))
    template = {"ContainerSpec": {"Image": "i"}, "Networks": [{"Target": "net1"}]}
    await api.create(service(Labels={"swarmd.ipv6": label}, TaskTemplate=template))
    await api.cluster.settle()
    wanted = ("10.0.1.2", ipv6) if ipv6 else ("10.0.1.2",)
    view = api.cluster.view()
    (sent,) = service_parts(view, *view.services().values())
    assert network_part(view.network(network_id)).network.virtual_ips(sent.part) == wanted
    endpoint = msgspec.json.decode((await api.ask("service_inspect", id="web")).body)["Endpoint"]
    assert tuple(one["Addr"].partition("/")[0] for one in endpoint["VirtualIPs"]) == wanted
    shown = members(view, network_id, is_verbose=True)["Services"]["web"]
    assert (shown["VIP"], shown.get("VIPv6")) == ("10.0.1.2", ipv6)
