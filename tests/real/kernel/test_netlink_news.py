"""The kernel wakes the daemon only for the notifications that it needs."""

import asyncio
import contextlib
from ipaddress import ip_address

import pytest

from swarmd.linux.networking import netlink
from tests.real.kernel.helpers.netlink_writes import new_namespace, run
from tools.lab.waits import stretch

pytestmark = pytest.mark.real


async def test_only_deletions_of_links_and_routing_rules_wake_the_daemon(monkeypatch):
    received = []
    monkeypatch.setattr(netlink, "deleted", lambda data: [received.append(data[4])])
    with new_namespace():
        async with contextlib.aclosing(netlink.links_gone()) as news:
            changes = (
                "ip link add b0 type bridge; ip link set b0 up; ip rule add pref 7 table 7;"
                "ip rule del pref 7; ip link del b0"
            )
            asyncio.get_running_loop().call_soon(run, changes)  # once it has subscribed
            async with asyncio.timeout(stretch(60)):
                await anext(news)
                await anext(news)
    assert received == [33, 17]  # RTM_DELRULE, RTM_DELLINK


def test_addresses_are_followed_without_listing_them_again(monkeypatch):
    """A listing would stop the event loop for as long as containers hold the kernel's lock."""
    four = ip_address("10.0.0.1")
    six = ip_address("fd00::1")
    with new_namespace(), contextlib.closing(netlink.AddressWatch()) as watch:
        run("ip link add b0 type bridge; ip addr add 10.0.0.1/24 dev b0")
        assert watch.current() == {four}
        monkeypatch.delattr(netlink, "route_dump")
        run("ip link add b1 type bridge; ip addr add 10.0.0.1/24 dev b1")
        run("ip addr add 10.0.0.1/16 dev b1; ip addr add fd00::1/64 dev b0 nodad")
        assert watch.current() == {four, six}
        run("ip link del b0; ip addr del 10.0.0.1/24 dev b1")
        assert watch.current() == {four}
        run("ip addr flush dev b1")
        assert not watch.current()


def test_addresses_are_listed_again_after_news_was_dropped():
    with new_namespace(), contextlib.closing(netlink.AddressWatch()) as watch:
        run("ip link add b0 type bridge")
        assert not watch.current()
        lines = 'for a in $(seq 20); do seq -f "addr add 10.0.$a.%g/32 dev b0" 100; done'
        run(f"{lines} | ip -batch -")
        assert len(watch.current()) == 2000
