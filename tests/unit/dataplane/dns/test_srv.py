"""SRV records, from a service's spec to what dnspython reads."""

import dns.asyncresolver
import dns.flags
import pytest
from msgspec.structs import replace

from swarmd.dataplane.dns.packets import NOERROR, REFUSED
from swarmd.dataplane.dns.zone import Zones, resolve, resolve_srv
from swarmd.errors import InvalidArgumentError
from swarmd.model.networking.dataplane import Backend, PlaneService, ServiceNetwork
from swarmd.model.settings import EARLY_NAMES, NAMED_PORTS, check_settings
from swarmd.model.spec import EndpointSpec, PortConfig
from tests.unit.dataplane.dns.helpers.server import (
    ASKER,
    NETWORK,
    NODE,
    SERVER,
    ask,
    at_once,
    free_port,
    loopback_plane,
    running,
)
from tests.unit.dispatcher.cluster import spec
from tests.unit.dispatcher.control.helpers.allocate import attached
from tests.unit.dispatcher.control.helpers.readiness import report
from tests.unit.dispatcher.feed.follower import N1, Follower
from tests.unit.dispatcher.feed.helpers.planes import with_web

TASKS = (("web.1.net", 80), ("web.2.net", 80))


def backend(slot, **fields):
    addresses = (f"10.0.0.{slot}",)
    names = (f"web.{slot}",)
    return Backend(addresses=addresses, node_id=NODE, task_id=f"t{slot}", names=names, **fields)


def service(name="web", stack="", **fields):
    part = ServiceNetwork(
        network_id=NETWORK,
        aliases=("site",),
        virtual_ips=("10.0.0.200",),
        backends=(backend(1), backend(2)),
        named_ports=(("http", "tcp", 80),),
    )
    return PlaneService(id=name, name=name, stack=stack, networks=(replace(part, **fields),))


def plane_with(*services):
    """The asker is of the stack `shop`, and not in the node's network `other`."""
    plane = loopback_plane()
    [network] = plane.networks
    node, asker = network.endpoints
    own = replace(network, endpoints=(node, replace(asker, stack="shop")))
    other = replace(network, id="other", name="other", endpoints=())
    return replace(plane, networks=(own, other), services=services)


@pytest.mark.parametrize(
    ("name", "fields", "servers"),
    [
        ("_http._tcp.web", {}, (("web.net", 80),)),
        ("_http._tcp.site.net", {"port_map": (("tcp", 8, 80),)}, (("web.net", 8),)),
        ("_http._tcp.tasks.web", {"port_map": (("tcp", 8, 80),)}, TASKS),
        ("_http._tcp.web", {"virtual_ips": ()}, TASKS),
        ("_http._tcp.tasks.web", {"backends": (backend(1), backend(2, canary_share=0))}, TASKS[:1]),
        ("_http._tcp.tasks.web", {"backends": ()}, ()),
        ("web", {}, ()),
        ("_http._udp.web", {}, None),
        ("_imap._tcp.web", {}, None),
        ("_http._tcp.web", {"network_id": "other"}, None),
        ("_http._tcp.tasks.web.other", {"network_id": "other"}, None),
    ],
)
def test_the_records_of_a_name(name, fields, servers):
    zone = Zones().of(plane_with(service(**fields)))
    found = resolve_srv(zone, ASKER, name)
    expected = (REFUSED, ()) if servers is None else (NOERROR, servers)
    assert (found.rcode, found.answer.servers) == expected
    assert resolve_srv(zone, "127.0.53.66", name).rcode == REFUSED


def test_another_stack_cannot_answer_for_a_short_name():
    ports = (("http", "tcp", 81), ("admin", "tcp", 82))
    plane = plane_with(service("shop_site", "shop"), service("b_site", "b", named_ports=ports))
    zone = Zones().of(plane)
    assert resolve_srv(zone, ASKER, "_http._tcp.site").answer.servers == (("shop_site.net", 80),)
    assert resolve_srv(zone, ASKER, "_admin._tcp.site").rcode == REFUSED


async def test_a_resolver_gets_a_long_answer_by_tcp_and_finds_its_targets():
    client = dns.asyncresolver.Resolver(configure=False)
    name = "_HTTP._tcp.tasks.web."
    client.port = port = free_port()
    client.nameservers = [SERVER]
    client.lifetime = 20
    async with running(at_once, port) as resolver:
        resolver.follow(plane_with(service(backends=tuple(map(backend, range(100))))))
        await ask(port, "web", tcp=True)
        assert (await ask(port, name, kind="SRV")).flags & dns.flags.TC
        records = await client.resolve(name, "SRV", source=ASKER)
        assert set(map(str, records)) == {f"0 1 80 web.{slot}.net." for slot in range(100)}
        [address] = await client.resolve("web.7.net.", "A", source=ASKER)
        assert str(address) == "10.0.0.7"


def test_nodes_follow_the_names_in_the_spec():
    cluster = with_web()
    follower = Follower(cluster, N1)
    zones = Zones()
    follower.next()

    def deploy_and_ask(**parts):
        cluster.deploy(spec(3, networks=attached("a"), **parts))
        cluster.settle()
        zone = zones.of(follower.next() or follower.plane)
        source = next(task for task in cluster.running() if task.node_id == N1)
        address = source.attachments[0].addresses[0]
        servers = resolve_srv(zone, address, "_peer._tcp.tasks.web").answer.servers
        assert all(resolve(zone, address, name).answer.addresses for name, _ in servers)
        return [port for _, port in servers]

    labels = {NAMED_PORTS: "peer:2380,peer:53/udp"}
    assert deploy_and_ask(labels=labels) == [2380] * 3
    report(cluster, cluster.running()[0])
    assert deploy_and_ask(labels=labels) == [2380] * 2
    assert deploy_and_ask(labels=labels | {EARLY_NAMES: "yes"}) == [2380] * 3
    assert deploy_and_ask() == []
    published = PortConfig(name="Peer", protocol="tcp", target_port=80, published_port=8080)
    assert set(deploy_and_ask(endpoint_spec=EndpointSpec(ports=(published,)))) == {80}


@pytest.mark.parametrize("text", ["80", "a:0", "a:65536", "a.b:80", "a:80/icmp", "a:1," * 65])
def test_a_bad_list_is_refused(text):
    with pytest.raises(InvalidArgumentError, match="such as http:80"):
        check_settings({NAMED_PORTS: text}, "service")
