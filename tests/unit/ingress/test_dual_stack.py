"""Virtual IPv6 addresses, which each node derives from the IPv4 addresses."""

import itertools

from msgspec.structs import replace

from swarmd.dataplane.dns.zone import Zones, resolve
from swarmd.ingress.virtual_ips.rules import ContainerRules
from swarmd.linux.firewall.nft_batch import encode_batch
from swarmd.model.networking.dataplane import DataPlane
from tests.planes import CLIENT_3, INGRESS, WEB_1, WEB_2, plane, without_tasks
from tests.unit.ingress.helpers.dual_stack import dual_stack
from tests.unit.ingress.helpers.loops import Recorder, task
from tests.unit.ingress.virtual_ips.helpers.loop import Sender, written


def test_a_service_s_name_has_a_virtual_address_of_each_family() -> None:
    found = resolve(Zones().of(dual_stack()), "10.0.1.113", "web")
    assert found.answer.addresses == ("10.0.1.200", "fd00::c8")


async def test_a_removed_backend_refills_one_chain_without_the_library() -> None:
    others = (without_tasks(dual_stack(), {gone}) for gone in (WEB_1, WEB_2))
    *_, text = await written(Sender(), dual_stack(), *others)
    assert [line for line in text.splitlines() if " ip6 swarmd " in line] == [
        "flush chain ip6 swarmd vip_fd00__c8",
        "add rule ip6 swarmd vip_fd00__c8 dnat to fd00::65",
    ]
    assert "delete element ip6 swarmd_flows served { fd00::c8 . fd00::66 }" in text
    assert encode_batch(text)


async def test_only_a_container_in_a_dual_stack_network_has_ipv6_tables() -> None:
    first, _, last = await written(
        Recorder(), plane(3), without_tasks(dual_stack(), {WEB_2}), DataPlane()
    )
    assert "ip6" not in first
    assert "delete table ip6 swarmd\n" in last
    assert "delete table ip6 swarmd_flows\n" in last


def test_ports_are_mapped_and_connections_counted() -> None:
    wanted = dual_stack(is_counted=True, port_map=(("tcp", 80, 8080),))
    chains = ContainerRules(wanted).of(task(CLIENT_3, 8)).ipv6.rules.chains
    assert "tcp dport 80 dnat to [fd00::65]:8080" in chains["vip_fd00__c8"].rules
    assert chains["count_sent"].rules[0].startswith("ip6 daddr fd00::c8 ")


def test_a_dual_stack_ingress_network_admits_only_published_ports() -> None:
    ingress = replace(plane().ingress, subnets=("10.0.0.0/24", "fd01::/64"))
    web = replace(task(WEB_2, 8), addresses={INGRESS: ("10.0.0.102",)})
    table = ContainerRules(replace(plane(), networks=(ingress,))).of(web).ipv6.rules
    assert table.chains["guard_ingress"].rules[-1].startswith("ip6 daddr { fd01::66 } ")


def test_a_service_that_did_not_ask_has_no_aaaa_record_and_needs_no_ipv6_rules() -> None:
    wanted = dual_stack(has_ipv6_vip=False)
    assert resolve(Zones().of(wanted), "10.0.1.113", "web").answer.addresses == ("10.0.1.200",)
    assert ContainerRules(wanted).of(task(CLIENT_3, 8)).ipv6 is None


async def test_turning_ipv6_on_or_off_is_written_at_once() -> None:
    off = dual_stack(has_ipv6_vip=False)
    _, added, removed = await written(Recorder(), off, dual_stack(), off)
    assert "dnat to fd00::65" in added
    assert "delete table ip6 swarmd\n" in removed


class Listing(Recorder):
    """Lists a container's IPv6 table, and refuses to create a table twice."""

    async def nft(self, text: str, *, pid: int = 0) -> None:
        if "create table" in text and pid in self.tables:
            raise OSError("nft: File exists")
        await super().nft(text, pid=pid)

    async def output(self, *argv: str) -> str:
        return "table ip6 swarmd {\n}\n" if argv[-2:] == ("ip6", "swarmd") else ""


async def test_a_restarted_daemon_removes_the_address_that_was_turned_off_meanwhile() -> None:
    recorder = Listing()
    await written(recorder, dual_stack())
    assert "fd00::c8" in recorder.tables[8]
    await written(recorder, dual_stack(has_ipv6_vip=False))
    assert "fd00::c8" not in recorder.tables[8]


def test_a_table_that_reuses_earlier_ones_equals_one_that_is_built_anew() -> None:
    whole = dual_stack()
    planes = [
        whole,
        without_tasks(whole, {WEB_1}),
        without_tasks(whole, {WEB_1, WEB_2}),
        dual_stack(has_ipv6_vip=False),
        dual_stack(port_map=(("udp", 53, 5353),)),
        without_tasks(dual_stack(is_counted=True, wakes=True), {WEB_1, WEB_2}),
        replace(whole, services=()),
        replace(whole, networks=plane(3).networks),
    ]
    client = task(CLIENT_3, 8)
    for row in itertools.product(planes, repeat=3):
        rules = None
        for one in row:
            rules = ContainerRules(one, rules)
            assert rules.of(client) == ContainerRules(one).of(client)
