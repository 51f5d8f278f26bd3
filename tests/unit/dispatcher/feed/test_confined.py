"""A published port or a route does not open a task whose own networks are all internal."""

import pytest
from msgspec.structs import replace

from swarmd.dataplane.dns.zone import Zones
from swarmd.ingress.published import NO_PORTS
from swarmd.ingress.rules import HostRules
from swarmd.ingress.virtual_ips.rules import ContainerRules
from swarmd.model.network import Network, NetworkSpec
from swarmd.model.networking.dataplane import LocalTask
from swarmd.model.node import Plugin
from swarmd.model.routing.routes import ROUTE
from swarmd.model.spec import EndpointSpec, NetworkAttachmentConfig, PortConfig
from swarmd.store.entry import Delete, Kind, PutNetwork, PutNode
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.feed.follower import N1, Follower, plane_of

PORT = {"endpoint_spec": EndpointSpec(ports=(PortConfig(protocol="tcp", target_port=80),))}
ROUTED = {"labels": {ROUTE: "shop.test:80"}}
NETWORKS = {
    "closed": NetworkSpec(name="closed", labels={}, internal=True),
    "open": NetworkSpec(name="open", labels={}),
    "closed-bridge": NetworkSpec(name="closed-bridge", labels={}, driver="bridge", internal=True),
    "lan": NetworkSpec(name="lan", labels={}, driver="bridge"),
}


def running(names, parts):
    cluster = Cluster(nodes=1)
    known = cluster.tables.node(N1).description
    engine = replace(known.engine, plugins=(Plugin(type="Network", name="bridge"),))
    cluster.commit(
        PutNode(record=replace(cluster.tables.node(N1), description=replace(known, engine=engine)))
    )
    for name, made in NETWORKS.items():
        cluster.commit(PutNetwork(record=Network(id=name, spec=made)))
    cluster.think()
    local = {name: made for name, made in NETWORKS.items() if made.is_node_local}
    configs = tuple(NetworkAttachmentConfig(target=n, node_local=local.get(n)) for n in names)
    cluster.deploy(spec(1, networks=configs, **parts))
    cluster.settle()
    (task,) = cluster.running()
    return cluster, task


def confined_on_host(rules, plane):
    table, _ = rules.of(NO_PORTS.following(plane))
    assert ("guard_confined" in table.chains) == ("confined" in table.sets)
    return table.sets["confined"].elements if "confined" in table.sets else set()


def addresses_of(task):
    return {address for attachment in task.attachments for address in attachment.addresses}


@pytest.mark.parametrize(
    ("names", "parts", "is_confined"),
    [
        (["closed"], PORT, True),
        (["closed"], ROUTED, True),
        (["closed-bridge"], PORT, True),
        (["closed", "open"], PORT, False),
        (["closed", "lan"], PORT, False),
        (["closed", "bridge"], PORT, False),
        ([], PORT, False),
    ],
)
def test_the_host_the_container_and_the_resolver_agree_on_who_is_confined(
    names, parts, is_confined
):
    cluster, task = running(names, parts)
    plane = plane_of(cluster)
    assert confined_on_host(HostRules(), plane) == (addresses_of(task) if is_confined else set())
    assert {asker.is_outward for asker in Zones().of(plane).askers.values()} == {not is_confined}
    local = LocalTask(
        task_id=task.id,
        service_id=task.service_id,
        container_id="c",
        pid=7,
        addresses={attachment.network_id: attachment.addresses for attachment in task.attachments},
    )
    assert ("guard_confined" in ContainerRules(plane).of(local).own.chains) == is_confined


def test_a_task_without_a_port_needs_no_more_rules():
    cluster, _ = running(["closed"], {})
    assert not confined_on_host(HostRules(), plane_of(cluster))


def test_a_stopping_task_stays_confined_after_its_network_is_removed():
    cluster, task = running(["closed"], PORT)
    follower = Follower(cluster, N1)
    rules = HostRules()
    assert confined_on_host(rules, follower.next()) == addresses_of(task)
    cluster.remove("web")
    cluster.commit(Delete(kind=Kind.NETWORK, id="closed"))
    assert follower.next() == plane_of(cluster)
    assert confined_on_host(rules, follower.plane) == addresses_of(task)
    cluster.settle()
    assert not confined_on_host(rules, follower.next())
