"""Which network gets the default route of a task in the routing mesh."""

import msgspec
import pytest
from msgspec.structs import replace

from swarmd.dataplane.overlay.attach import task_networks
from swarmd.model.spec import ContainerSpec, NetworkAttachmentConfig, PortConfig
from swarmd.wire.container import container_request
from tests.planes import WEB_1, plane
from tests.unit.wire.helpers.container import PLACE, TASK, spec

OWN = "swarmd-stacknet"
INGRESS = "swarmd-ingress0"
TCP = PortConfig(protocol="tcp", target_port=80, published_port=80)
UDP = replace(TCP, protocol="udp")


def default_network(*, ports=(TCP,), ingress=None, own=None, networks=(), **container):
    known = plane()
    changes = zip(known.networks, (ingress, own), strict=True)
    known = replace(known, networks=tuple(replace(n, **parts or {}) for n, parts in changes))
    made = spec(ContainerSpec(image="busybox", **container), ports=ports, networks=networks)
    place = replace(PLACE, description=replace(PLACE.description, grants=("runtime=runsc",)))
    request = container_request(TASK, made, place, task_networks(known, WEB_1))
    endpoints = msgspec.json.decode(request.body)["NetworkingConfig"]["EndpointsConfig"]
    return max(endpoints, key=lambda name: endpoints[name].get("GwPriority", 0))


@pytest.mark.parametrize(
    "parts",
    [
        {},
        {"ports": ()},
        {"ports": (TCP, replace(UDP, publish_mode="host"))},
        {"own": {"mtu": 1200}},
        {"capability_add": ("CAP_CHOWN",)},
    ],
)
def test_a_published_task_keeps_the_default_route_of_its_own_network(parts):
    assert default_network(**parts) == OWN


@pytest.mark.parametrize(
    "parts",
    [
        {"ports": (TCP, UDP)},
        {"own": {"is_internal": True}},
        {"ingress": {"mtu": 1200}},
        {"ingress": {"is_encrypted": True}},
        {"networks": (NetworkAttachmentConfig(target="bridge"),)},
        {"capability_add": ("net_admin",)},
        {"sysctls": {"net.ipv4.conf.all.rp_filter": "1"}},
        {"labels": {"swarmd.runtime": "runsc"}},
    ],
)
def test_the_ingress_network_has_it_if_answers_could_not_leave_otherwise(parts):
    assert default_network(**parts) == INGRESS
