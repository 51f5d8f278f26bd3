"""The kernel wakes the daemon only for the notifications that it needs."""

import asyncio
import contextlib

import pytest

from swarmd.linux import netlink
from tests.real.test_netlink_writes import new_namespace, run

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
            async with asyncio.timeout(60):
                await anext(news)
                await anext(news)
    assert received == [33, 17]  # RTM_DELRULE, RTM_DELLINK
