"""A proxy may resolve the names of a project's single replica only once."""

import pytest

from swarmd.dataplane.dns.zone import Zones, resolve
from swarmd.model.deployment.project import COMPOSE
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import EARLY_NAMES, PORT_MAP
from swarmd.model.spec import ContainerSpec, EndpointSpec
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import Cluster, no_delay, spec
from tests.unit.dispatcher.control.helpers.allocate import attached, with_network
from tests.unit.dispatcher.feed.follower import plane_of

PROJECT = {COMPOSE: "yes", NAMESPACE_LABEL: "shop"}


def deploy(replicas=1, labels=PROJECT, hostname="backend", **parts):
    cluster = Cluster(nodes=1)
    with_network(cluster, "a")
    cluster.deploy(spec(1, name="shop_proxy", labels=PROJECT, networks=attached("a")))
    container = ContainerSpec(image="busybox", hostname=hostname)
    parts |= {"container_spec": container, "restart_policy": no_delay(), "networks": attached("a")}
    cluster.deploy(spec(replicas, name="shop_api", labels=labels, **parts))
    cluster.settle()
    return cluster


def look_up(cluster, name):
    (proxy,) = cluster.running("shop_proxy")
    zone = Zones().of(plane_of(cluster))
    return resolve(zone, proxy.attachments[0].addresses[0], name).answer.addresses


@pytest.mark.parametrize("name", ["shop-api-1", "backend"])
def test_the_address_of_a_single_replicas_name_outlasts_a_crash(name):
    cluster = deploy()
    before = look_up(cluster, name)
    (crashed,) = cluster.running("shop_api")
    cluster.set_status(crashed, TaskState.FAILED)
    cluster.settle()
    assert look_up(cluster, name) == before == look_up(cluster, "shop_api") != ()


@pytest.mark.parametrize(
    ("name", "parts"),
    [
        ("shop-api-1", {"replicas": 2}),
        ("backend", {"labels": {NAMESPACE_LABEL: "shop"}}),
        ("backend", {"labels": PROJECT | {EARLY_NAMES: "yes"}}),
        ("backend", {"labels": PROJECT | {PORT_MAP: "80:8080"}}),
        ("backend", {"endpoint_spec": EndpointSpec(mode="dnsrr")}),
        ("api-1", {"hostname": "api-{{.Task.Slot}}"}),
    ],
)
def test_otherwise_the_name_leads_to_the_task(name, parts):
    cluster = deploy(**parts)
    (first,) = [task for task in cluster.running("shop_api") if task.slot == 1]
    assert look_up(cluster, name) == first.attachments[0].addresses
