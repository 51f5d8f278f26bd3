"""Published ports on IPv6 addresses: rules, and the loop that keeps them and the relay."""

import asyncio

import msgspec
import pytest

from swarmd.ingress.ipv6_relay.loop import RelayLoop
from swarmd.ingress.ipv6_relay.rules import firewall_changes
from swarmd.ingress.published import NO_PORTS, Taken
from swarmd.linux.firewall.ruleset import changes
from swarmd.model.networking.dataplane import DataPlane, PlanePort
from swarmd.ports import PortUser
from tests.beside import beside
from tests.planes import WEB_1, WEB_2, HostTables, plane, without_tasks
from tests.unit.ingress.helpers.loops import Recorder, kernel
from tests.unit.ingress.helpers.rules import lines

NONE = Taken()
WEB = frozenset({("tcp", 8080)})


def six_rules(wanted, taken):
    return changes(None, HostTables().ipv6(wanted, taken))


def test_the_redirect_to_the_relay_does_not_depend_on_tasks() -> None:
    """A change of backends changes nothing here."""
    text = six_rules(plane(), NONE)
    assert lines(text, "add element") == [
        "add element ip6 swarmd relay_tcp { 8080 : fd73:7761:7236::1f90 }"
    ]
    assert len(lines(text, "fib daddr type local dnat to tcp dport map @relay_tcp:7954")) == 2
    assert six_rules(without_tasks(plane(), {WEB_1}), NONE) == text


def test_only_redirected_traffic_reaches_the_relay() -> None:
    """Else it would lead from outside to whatever listens on the host."""
    (guard,) = lines(six_rules(plane(), NONE), "add rule", "guard_relay")
    assert guard.endswith('iifname != "lo" ip6 daddr fd73:7761:7236::/112 drop')


def test_a_port_without_backends_is_refused_by_the_host() -> None:
    """And the kernel does not remember that for whoever goes on asking by UDP."""
    (service,) = plane().services
    udp = PlanePort(protocol="udp", published_port=8125, target_port=8125)
    both = msgspec.structs.replace(service, ports=(*service.ports, udp))
    wanted = msgspec.structs.replace(plane(), services=(both,))
    assert len(lines(six_rules(wanted, NONE), "add element")) == 2
    text = six_rules(without_tasks(wanted, {WEB_1, WEB_2}), NONE)
    assert not lines(text, "add element")
    refused = "fib daddr type local udp dport { 8125 } notrack"
    assert len(lines(text, "add rule ip6", refused)) == 2


def test_a_port_in_use_by_another_program_is_not_redirected() -> None:
    """On all addresses, or on ::1 alone."""
    assert not lines(six_rules(plane(), Taken(everywhere=WEB)), "add element")
    text = six_rules(plane(), Taken(inside=WEB))
    first, second, _ = lines(text, "add rule ip6 swarmd leaving ")
    assert first.endswith("ip6 daddr ::1 meta l4proto . th dport { tcp . 8080 } accept")
    assert second.endswith("map @relay_tcp:7954")


def test_the_firewall_applies_the_administrators_rules_before_it_accepts() -> None:
    def commands(listed: str, *, is_wanted: bool = True) -> list[str]:
        return [" ".join(c[3:]) for c in firewall_changes(listed, is_wanted=is_wanted)]

    jump = "INPUT -d fd73:7761:7236::/112 ! -i lo -j SWARMD-RELAY"
    accept = "SWARMD-RELAY -j ACCEPT"
    ask = "SWARMD-RELAY -j DOCKER-USER"
    assert commands("") == ["-N SWARMD-RELAY", f"-A {accept}", f"-I {jump}"]
    there = f"-N SWARMD-RELAY\n-A {jump}\n-A {accept}\n"
    assert commands(there) == []
    # The engine was told to filter IPv6 as well.
    assert commands(f"-N DOCKER-USER\n{there}") == [f"-I {ask}"]
    assert commands(f"-N DOCKER-USER\n-A {ask}\n{there}") == []
    assert commands(there, is_wanted=False) == [f"-D {jump}", "-F SWARMD-RELAY", "-X SWARMD-RELAY"]
    assert commands("", is_wanted=False) == []


class SixRecorder(Recorder):
    """A host with IPv6, whose relay does what it is told."""

    def __init__(self) -> None:
        super().__init__()
        self.is_ipv6_on = True
        self.is_relayed = False
        #: what keeps a relay from starting
        self.problem = ""

    async def port_users(self, protocol, port):
        is_relay = port == 7954 and self.is_relayed
        return [PortUser("::")] if is_relay else await super().port_users(protocol, port)

    async def output(self, *argv: str) -> str:
        if "relay" in argv:
            if self.problem:
                raise OSError(self.problem)
            self.is_relayed = "--end" not in argv
            self._do("relay" if self.is_relayed else "relay --end")
            return ""
        return "" if argv[0] == "ip6tables" else await super().output(*argv)

    def has_ipv6(self) -> bool:
        return self.is_ipv6_on

    async def run(self, *argv: str) -> int:
        return 1 if argv[0] == "test" else await super().run(*argv)

    def hold_port(self, protocol: str, port: int, address: str):
        assert ":" in address
        return super().hold_port(protocol, port, "")

    def is_port_served(self, protocol: str, port: int, address: str) -> bool:
        assert ":" in address
        return super().is_port_served(protocol, port, "")


async def told(loop: RelayLoop, wanted: DataPlane, *, is_look: bool = False) -> None:
    """Returns when nothing more comes of it."""
    loop.follow(NO_PORTS.following(wanted), NONE, is_look=is_look)
    for _ in range(50):
        await asyncio.sleep(0)


async def test_the_relay_starts_before_the_redirect_and_stops_with_the_last_port() -> None:
    recorder = SixRecorder()
    loop = RelayLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(loop.run()):
        await told(loop, plane())
        way = "route replace local fd73:7761:7236::/112 dev lo"
        assert [step for step in recorder.done if step in ("relay", way, "nft")] == [
            *("relay", way, "nft")
        ]
        assert recorder.held == {("tcp", 8080)}
        before = len(recorder.done)
        await told(loop, without_tasks(plane(), {WEB_1}))
        assert recorder.done[before:] == []
        await told(loop, DataPlane())
        assert recorder.done[-1] == "relay --end"
        assert "add chain" not in recorder.written[-1][1]
        assert recorder.held == set()


async def test_a_dead_relay_is_restarted_and_a_running_one_is_kept() -> None:
    """The first look of a swarmd starts one all the same: an older version may have run."""
    recorder = SixRecorder()
    recorder.is_relayed = True
    loop = RelayLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(loop.run()):
        await told(loop, plane(), is_look=True)
        await told(loop, plane(), is_look=True)
        assert recorder.done.count("relay") == 1
        recorder.is_relayed = False
        await told(loop, plane(), is_look=True)
        assert recorder.done.count("relay") == 2


async def test_a_host_without_ipv6_has_no_relay_until_it_is_switched_on() -> None:
    recorder = SixRecorder()
    recorder.is_ipv6_on = False
    loop = RelayLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(loop.run()):
        await told(loop, plane(), is_look=True)
        assert recorder.done == []
        assert loop.warnings == ()
        recorder.is_ipv6_on = True
        await told(loop, plane(), is_look=True)
        assert "relay" in recorder.done


async def test_a_relay_failure_appears_in_the_warnings(
    caplog: pytest.LogCaptureFixture,
) -> None:
    recorder = SixRecorder()
    recorder.problem = "Address already in use"
    loop = RelayLoop(kernel(recorder))
    async with asyncio.timeout(5), beside(loop.run()):
        for _ in range(2):
            await told(loop, plane(), is_look=True)
        (warning,) = loop.warnings
        assert warning.endswith("IPv6 addresses of this node: Address already in use")
        assert len(caplog.records) == 1
        recorder.problem = ""
        recorder.taken = {("tcp", 8080)}
        await told(loop, plane(), is_look=True)
        # The program is on IPv4 addresses alone.
        assert loop.warnings == ()


@pytest.mark.parametrize(("is_inherited", "first"), [(False, "listen"), (True, "relay")])
async def test_the_daemon_listens_itself_and_asks_only_its_own_relay_for_the_sockets(
    is_inherited: bool, first: str
) -> None:
    recorder = SixRecorder()
    recorder.is_relayed = is_inherited

    class Idle:
        async def listen(self):
            recorder.is_relayed = True
            recorder.done.append("listen")

        async def take_over(self):
            recorder.done.append("take over")

    loop = RelayLoop(kernel(recorder), Idle())
    async with asyncio.timeout(5), beside(loop.run()):
        for _ in range(2):
            await told(loop, plane(), is_look=True)
    steps = [step for step in recorder.done if step in ("relay", "listen", "take over")]
    assert steps == [first, "take over"]
