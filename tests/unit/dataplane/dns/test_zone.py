"""Who may ask for what."""

import msgspec
import pytest

from swarmd.dataplane.dns.packets import NOERROR, REFUSED, Answer
from swarmd.dataplane.dns.zone import Found, Zone, Zones, resolve, reverse, turned
from swarmd.model.ids import NetworkID, ServiceID, TaskID
from swarmd.model.networking.dataplane import Backend, DataPlane, PlaneService, ServiceNetwork
from tests.planes import NODES, STACK, plane, without, without_tasks
from tests.unit.dataplane.dns.helpers.zone import answers
from tests.unit.ingress.helpers.dual_stack import dual_stack

CLIENT = "10.0.1.113"
WEB_1 = "10.0.1.101"
VIP = ("10.0.1.200",)
TASKS = ("10.0.1.101", "10.0.1.102")


@pytest.mark.parametrize(
    ("name", "addresses"),
    [
        ("shop_web", VIP),
        ("web", VIP),
        ("tasks.shop_web", TASKS),
        ("tasks.web", TASKS),
        ("web.1.web1", ("10.0.1.101",)),
        ("web.shop_default", VIP),
        ("tasks.web.shop_default", TASKS),
    ],
)
def test_a_task_finds_the_services_of_its_networks(name: str, addresses: tuple[str, ...]) -> None:
    assert resolve(Zones().of(plane(3)), CLIENT, name) == Found(NOERROR, Answer(addresses))


@pytest.mark.parametrize("name", ["db", "web.ingress", "example.org", "", "tasks", "shop_default"])
def test_an_unknown_name_is_refused_so_that_the_next_server_is_asked(name: str) -> None:
    assert resolve(Zones().of(plane(3)), CLIENT, name) == Found(REFUSED)


@pytest.mark.parametrize("source", ["192.0.2.9", "10.0.1.101", "10.0.1.3"])
def test_nobody_but_this_nodes_own_tasks_gets_an_answer(source: str) -> None:
    """A container elsewhere has a resolver of its own; a host is in no network."""
    assert resolve(Zones().of(plane(3)), source, "web") == Found(REFUSED)


def test_a_task_may_ask_from_any_of_its_addresses() -> None:
    """The resolver that the engine was given may be in the ingress network."""
    zone = Zones().of(plane(1))
    assert (
        resolve(zone, "10.0.0.101", "web")
        == resolve(zone, WEB_1, "web")
        == Found(NOERROR, Answer(VIP))
    )


def test_names_do_not_pass_between_networks() -> None:
    """Two stacks on one node both publish ports: the ingress network must not join their names."""
    wanted = with_service(plane(1), "other_db", NetworkID("othernet"))
    assert resolve(Zones().of(wanted), WEB_1, "other_db") == Found(REFUSED)


def test_a_service_without_vip_stands_for_its_tasks() -> None:
    service = plane().services[0]
    part = msgspec.structs.replace(service.networks[1], virtual_ips=())
    wanted = msgspec.structs.replace(
        plane(3), services=(msgspec.structs.replace(service, networks=(part,)),)
    )
    assert resolve(Zones().of(wanted), CLIENT, "web") == Found(NOERROR, Answer(TASKS))


def test_tasks_of_a_dead_node_are_not_named_and_the_vip_stays() -> None:
    zone = Zones().of(without(plane(3), lambda backend: backend.node_id == NODES[1]))
    assert resolve(zone, CLIENT, "tasks.web") == Found(NOERROR, Answer(("10.0.1.101",)))
    assert resolve(zone, CLIENT, "web") == Found(NOERROR, Answer(VIP))


def test_a_hostname_is_a_name_unless_a_service_has_it() -> None:
    """`hostname: web` in the service web: else its tasks were mixed with the virtual address."""
    service = plane().services[0]
    part = service.networks[1]
    backends = tuple(
        msgspec.structs.replace(backend, names=(*backend.names, "Web", "own"))
        for backend in part.backends
    )
    part = msgspec.structs.replace(part, backends=backends)
    wanted = msgspec.structs.replace(
        plane(3), services=(msgspec.structs.replace(service, networks=(part,)),)
    )
    assert resolve(Zones().of(wanted), CLIENT, "web") == Found(NOERROR, Answer(VIP))
    assert resolve(Zones().of(wanted), CLIENT, "own") == Found(NOERROR, Answer(TASKS))


def test_an_alias_of_two_services_stands_for_both() -> None:
    wanted = with_service(plane(3), "shop_canary", STACK, aliases=("web",))
    assert {*resolve(Zones().of(wanted), CLIENT, "web").answer.addresses} == {*VIP, "10.0.1.201"}


def test_a_stacks_short_names_are_its_own_where_several_stacks_have_them() -> None:
    """Two applications in a proxy's network: each has a database, and neither may get the other's."""

    def shared(asker: str) -> Zone:
        services = [
            *with_service(plane(3), "one_db", STACK, aliases=("db",)).services[1:],
            *with_service(plane(3), "two_db", STACK, aliases=("db",), host=202).services[1:],
            *with_service(plane(3), "two_spare", STACK, aliases=("db",), host=203).services[1:],
        ]
        labelled = [msgspec.structs.replace(s, stack=s.name[:3]) for s in services]
        networks = tuple(
            msgspec.structs.replace(
                network,
                endpoints=tuple(msgspec.structs.replace(e, stack=asker) for e in network.endpoints),
            )
            for network in plane(3).networks
        )
        wanted = msgspec.structs.replace(plane(3), networks=networks, services=tuple(labelled))
        return Zones().of(wanted)

    def found(asker: str, name: str) -> tuple[str, ...]:
        return resolve(shared(asker), CLIENT, name).answer.addresses

    assert found("one", "db") == found("one", "db.shop_default") == ("10.0.1.201",)
    assert found("one", "tasks.db") == found("one", "one_db") == ("10.0.1.201",)
    assert found("one", "two_db") == ("10.0.1.202",)
    # What the stack itself shares the name with is meant, too; who is in no such stack gets all.
    assert found("two", "db") == ("10.0.1.202", "10.0.1.203")
    assert found("", "db") == found("six", "db") == ("10.0.1.201", "10.0.1.202", "10.0.1.203")


def test_answers_come_in_another_order_each_time() -> None:
    assert [turned(TASKS, turn) for turn in range(3)] == [TASKS, TASKS[::-1], TASKS]
    assert turned((), 5) == ()


@pytest.mark.parametrize(
    ("address", "pointer"),
    [
        ("10.0.1.101", "web.1.web1.shop_default"),
        ("10.0.1.200", "shop_web.shop_default"),
        ("10.0.1.99", ""),
        # In the ingress network nobody has a name.
        ("10.0.0.101", ""),
    ],
)
def test_an_address_has_the_name_of_its_task_or_service(address: str, pointer: str) -> None:
    name = ".".join(reversed(address.split("."))) + ".in-addr.arpa"
    found = reverse(Zones().of(plane(3)), CLIENT, name)
    assert found == (Found(NOERROR, Answer(pointer=pointer)) if pointer else Found(REFUSED))
    assert reverse(Zones().of(plane(3)), "192.0.2.99", name) == Found(REFUSED)
    assert reverse(Zones().of(plane(3)), CLIENT, address) == Found(REFUSED)


def test_only_a_task_with_a_way_out_asks_servers_outside() -> None:
    """An internal network leads nowhere, by name neither."""
    networks = tuple(
        msgspec.structs.replace(network, is_internal=network.id == STACK)
        for network in plane().networks
    )
    zone = Zones().of(msgspec.structs.replace(plane(3), networks=networks))
    assert not zone.askers[CLIENT].is_outward
    zone = Zones().of(msgspec.structs.replace(plane(1), networks=networks))
    assert zone.askers["10.0.1.101"].is_outward


def with_service(
    wanted: DataPlane,
    name: str,
    network_id: NetworkID,
    aliases: tuple[str, ...] = (),
    *,
    host: int = 201,
) -> DataPlane:
    address = f"10.0.1.{host}"
    backend = Backend(addresses=(address,), node_id=NODES[0], task_id=TaskID(name))
    part = ServiceNetwork(
        network_id=network_id, virtual_ips=(address,), aliases=aliases, backends=(backend,)
    )
    service = PlaneService(id=ServiceID(name), name=name, networks=(part,))
    return msgspec.structs.replace(wanted, services=(*wanted.services, service))


NAMES = ("web", "tasks.web", "shop_web", "shop_other", "web.2.web2", *VIP, *TASKS)


def test_zones_that_follow_one_another_are_as_if_each_were_made_anew() -> None:
    zones = Zones()
    first, *more = plane(3).services
    other = msgspec.structs.replace(first, id=ServiceID("other"), name="shop_other")
    for wanted in (
        plane(3),
        without_tasks(plane(3), [TaskID("web2")]),
        msgspec.structs.replace(plane(3), services=(first, other, *more)),
        msgspec.structs.replace(plane(3), services=(other, *more)),
        msgspec.structs.replace(plane(3), services=()),
        plane(3),
    ):
        assert answers(zones.of(wanted), NAMES) == answers(Zones().of(wanted), NAMES)


def test_a_host_name_that_looks_like_an_address_leaves_that_address_its_name() -> None:
    backend = Backend(addresses=("10.0.1.9",), node_id=NODES[0], task_id=TaskID("odd"), names=VIP)
    part = ServiceNetwork(network_id=STACK, backends=(backend,))
    without_it = plane(3)
    zones = Zones()
    odd = PlaneService(id=ServiceID("odd"), name="odd", networks=(part,))
    with_it = msgspec.structs.replace(without_it, services=(odd, *without_it.services))
    for wanted in (without_it, with_it, without_it):
        assert answers(zones.of(wanted), NAMES) == answers(Zones().of(wanted), NAMES)


def test_a_plane_that_could_not_be_read_leaves_no_names_behind() -> None:
    (web,) = dual_stack().services
    parts = tuple(msgspec.structs.replace(n, virtual_ips=("x",)) for n in web.networks)
    broken = msgspec.structs.replace(web, id=ServiceID("broken"), networks=parts)
    zones = Zones()
    empty = msgspec.structs.replace(dual_stack(), services=())
    zones.of(empty)
    with pytest.raises(ValueError, match="'x'"):
        zones.of(msgspec.structs.replace(empty, services=(web, broken)))
    assert resolve(zones.of(empty), CLIENT, "web") == Found(REFUSED)
