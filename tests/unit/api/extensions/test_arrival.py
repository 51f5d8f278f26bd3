"""`/swarmd/arrival`: who may give objects their ids, when, and what arrives."""

import msgspec
import pytest
from msgspec.structs import replace

from swarmd.store.entry import Delete, Kind, PutCluster, PutNode
from swarmd.wire.arrival import Arrival, ArrivingObject, ArrivingService
from tests.unit.api.access.parts import Client
from tests.unit.api.fake_cluster import worker
from tests.unit.daemon.helpers.arrival import INGRESS, make_id, network, node, payload, task

ADD = "POST /swarmd/arrival"
ONLY_TAKE_OVER = "only `swarmd node add --take-over` gives objects their ids"
FILE = {"Name": "f", "UID": "0", "GID": "0", "Mode": 292}
SPEC = {
    "Name": "shop_web",
    "Labels": {"com.docker.stack.namespace": "shop"},
    "TaskTemplate": {
        "ContainerSpec": {
            "Image": "web:2",
            "Env": ["EMPTY="],
            "Secrets": [{"File": FILE, "SecretID": make_id("key"), "SecretName": "key"}],
            "Configs": [{"File": FILE, "ConfigID": make_id("conf"), "ConfigName": "conf"}],
            "Isolation": "default",
        },
        "Placement": {"Constraints": [f"node.id=={make_id('h2')}"]},
        "Networks": [{"Target": make_id("back"), "Aliases": ["web"]}],
        "ForceUpdate": 3,
        "Runtime": "container",
    },
    "Mode": {"Replicated": {"Replicas": 1}},
    "EndpointSpec": {
        "Mode": "vip",
        "Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishMode": "ingress"}],
    },
}
PORT = {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 30007, "PublishMode": "ingress"}
WEB = ArrivingService(id=make_id("web"), spec=SPEC, ports=(PORT,), tasks=(task(1, "h2"),))
ALL = Arrival(
    nodes=(node("h2", rack="a"),),
    networks=(
        INGRESS,
        network("back", "10.0.7.0/24", 4103, is_assigned=True),
        network("chosen", "172.30.0.0/16", 4099, Attachable=True),
    ),
    secrets=(payload("key", b"\0\xff\n"),),
    configs=(payload("conf", b"text"),),
    services=(WEB,),
)
END = Arrival(is_complete=True)


@pytest.fixture
async def root(api):
    """The administrator of a swarm that a take-over has just founded."""
    await api.cluster.commit(
        PutCluster(record=replace(api.cluster.view().cluster, is_arriving=True)),
        Delete(kind=Kind.NETWORK, id="ingressid"),
        PutNode(record=worker(make_id("h2"))),
    )
    return Client(api)


def with_container(**parts):
    template = {**SPEC["TaskTemplate"], "ContainerSpec": {"Image": "web:1", **parts}}
    return {**SPEC, "TaskTemplate": template}


def list_records(root):
    view = root.api.cluster.view()
    tables = (view.networks(), view.secrets(), view.configs(), view.services())
    return [*map(dict, tables), list(view.tasks())]


async def test_all_objects_keep_their_ids_and_specs(root):
    await root.ok(ADD, ALL)
    await root.ok(ADD, END)
    await root.api.cluster.settle()
    web = await root.ok(f"GET /services/{WEB.id}")
    assert web["Spec"] == SPEC
    assert web["Endpoint"]["Ports"] == [PORT]
    assert (await root.ok(f"GET /nodes/{make_id('h2')}"))["Spec"] == ALL.nodes[0].spec
    assert (await root.ok(f"GET /configs/{make_id('conf')}"))["Spec"] == ALL.configs[0].spec
    secret = await root.ok(f"GET /secrets/{make_id('key')}")
    assert secret["Spec"] == {"Name": "key", "Labels": {"of": "key"}}
    networks = root.api.cluster.view().networks().values()
    assert {one.id: (one.vni, one.subnets[0].subnet) for one in networks} == {
        make_id("ingress"): (4096, "10.0.0.0/24"),
        make_id("back"): (4103, "10.0.7.0/24"),
        make_id("chosen"): (4099, "172.30.0.0/16"),
    }


async def test_later_networks_avoid_those_that_have_arrived(root):
    await root.ok(
        ADD, Arrival(networks=(INGRESS, network("a", "10.0.1.0/24", 4097, is_assigned=True)))
    )
    await root.ok(ADD, END)
    await root.ok("POST /networks/create", {"Name": "later", "Driver": "overlay"})
    await root.api.cluster.settle()
    networks = root.api.cluster.view().networks().values()
    assert len({one.vni for one in networks}) == 3
    assert len({one.subnets[0].subnet for one in networks}) == 3


async def test_a_repeated_request_changes_nothing(root):
    first = await root.ok(ADD, ALL)
    before = list_records(root)
    assert await root.ok(ADD, ALL) == first
    assert list_records(root) == before


async def test_an_ordinary_swarm_takes_no_ids(api):
    root = Client(api)
    before = root.version
    assert await root.ok("GET /swarmd/arrival") == {"IsOpen": False}
    assert ONLY_TAKE_OVER in (await root.ask(ADD, Arrival(nodes=ALL.nodes))).text
    assert root.version == before


@pytest.mark.parametrize("late", [ALL, END])
async def test_nothing_arrives_after_the_end(root, late):
    assert await root.ok("GET /swarmd/arrival") == {"IsOpen": True}
    await root.ok(ADD, END)
    before = root.version
    assert await root.ok("GET /swarmd/arrival") == {"IsOpen": False}
    assert ONLY_TAKE_OVER in (await root.ask(ADD, late)).text
    assert root.version == before


@pytest.mark.parametrize("role", ["discover", "read", "operate", "deploy"])
@pytest.mark.parametrize("stacks", ["", "shop"])
async def test_a_limited_caller_gives_no_ids(root, role, stacks):
    limited = root.of(role, stacks)
    assert "administer" in await limited.refused(ADD, ALL)
    assert "administer" in await limited.refused("GET /swarmd/arrival")
    predecessor = {"ID": make_id("swarm"), "NodeID": make_id("h1")}
    assert "administer" in await limited.refused("POST /swarm/init", {"Predecessor": predecessor})


@pytest.mark.parametrize("kind", ["nodes", "networks", "secrets", "configs", "services"])
@pytest.mark.parametrize("text", ["", "host", "A" * 25, "a" * 26])
async def test_a_bad_id_refuses_the_whole_request(root, kind, text):
    *others, last = getattr(ALL, kind)
    before = root.version
    answer = await root.ask(ADD, replace(ALL, **{kind: (*others, replace(last, id=text))}))
    assert (answer.status, root.version) == (400, before)
    assert "an id has 25" in answer.text


def _service(**fields):
    return Arrival(services=(replace(WEB, id=make_id("other"), **fields),))


API = {**with_container(), "Name": "api"}
BAD = {
    "no JSON": (b"{", "JSON|EOF"),
    "a role": (Arrival(nodes=(node("h3", "boss"),)), "boss"),
    "a service's name": (_service(), "conflicts"),
    "a secret's name": (
        Arrival(secrets=(replace(ALL.secrets[0], id=make_id("other")),)),
        "already exists",
    ),
    "a secret without data": (
        Arrival(secrets=(ArrivingObject(id=make_id("other"), spec={"Name": "other"}),)),
        "data",
    ),
    "a network's name": (
        Arrival(networks=(replace(ALL.networks[1], id=make_id("other")),)),
        "already exists",
    ),
    "no image": (_service(spec={**with_container(Image=""), "Name": "api"}), "image"),
    "a mount": (_service(spec=API, named_mounts=({"Target": 1},)), "Target"),
    "a port": (_service(spec=API, ports=({"TargetPort": "x"},)), "TargetPort"),
    "a task's node": (_service(spec=API, tasks=(task(1, "h9"),)), "not found"),
}


@pytest.mark.parametrize(("body", "words"), BAD.values(), ids=BAD)
async def test_an_object_passes_the_checks_of_its_creation(root, body, words):
    await root.ok(ADD, ALL)
    before = root.version
    answer = await root.ask(ADD, body)
    assert (answer.status // 100, root.version) == (4, before)
    assert any(word in answer.text for word in words.split("|"))


async def test_no_slot_arrives_on_a_drained_node_unless_it_has_ended(root):
    drained = replace(ALL, nodes=(node("h2", availability="drain"),))
    assert "which is drained" in (await root.ask(ADD, drained)).text
    ended = replace(WEB, tasks=(task(1, "h2", "complete"),))
    await root.ok(ADD, replace(drained, services=(ended,)))


async def test_a_rollback_leads_to_dockers_previous_spec(root):
    previous = with_container(Isolation="default")
    await root.ok(ADD, replace(ALL, services=(replace(WEB, previous_spec=previous),)))
    await root.ok(ADD, END)
    web = await root.ok(f"GET /services/{WEB.id}")
    assert web["PreviousSpec"] == previous
    version = web["Version"]["Index"]
    await root.ok(f"POST /services/{WEB.id}/update", SPEC, version=version, rollback="previous")
    assert (await root.ok(f"GET /services/{WEB.id}"))["Spec"] == previous


async def test_a_previous_spec_whose_secret_is_gone_does_not_stop_the_service(root):
    previous = with_container(Secrets=[{"File": FILE, "SecretID": make_id("x"), "SecretName": "x"}])
    await root.ok(ADD, replace(ALL, services=(replace(WEB, previous_spec=previous),)))
    assert "PreviousSpec" not in await root.ok(f"GET /services/{WEB.id}")


def test_the_data_of_a_secret_is_in_no_text():
    data = ALL.secrets[0].spec["Data"]
    assert data.encode() in msgspec.json.encode(ALL)
    assert data not in repr(ALL)
