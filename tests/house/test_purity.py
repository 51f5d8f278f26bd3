"""Where swarmd touches the world: this list is the index of its I/O.

A module that imports one of `WORLD` is here; all others are models, passes and cores, which compute.
A new line here is a decision: first ask whether a port or an existing loop can do it.
"""

import functools
import importlib
import re

from tests.house.tree import files, imports, name_of

#: Modules of the standard library through which effects come.
WORLD = {
    "asyncio",
    "os",
    "pathlib",
    "random",
    "secrets",
    "signal",
    "socket",
    "ssl",
    "subprocess",
    "threading",
    "time",
    "uuid",
}
#: Packages that are the edge as a whole.
EDGES = ("swarmd.cli", "swarmd.daemon", "swarmd.sim", "swarmd.net")

IO = {
    "swarmd.agent.executor",
    "swarmd.agent.logs",
    "swarmd.agent.loop",
    "swarmd.agent.node_local",
    "swarmd.agent.observe",
    "swarmd.agent.pulls",
    "swarmd.agent.session",
    "swarmd.agent.waiting",
    "swarmd.api.proxy.remote_containers",
    "swarmd.api.extensions.whatif",
    "swarmd.api.proxy.hijack",
    "swarmd.api.extensions.history",
    "swarmd.api.socket_activation",
    "swarmd.api.leader",
    "swarmd.api.extensions.leadership",
    "swarmd.api.listen",
    "swarmd.api.listing",
    "swarmd.api.proxy.events",
    "swarmd.api.extensions.plan",
    "swarmd.api.extensions.rebalance",
    "swarmd.api.extensions.saved_plans",
    "swarmd.api.server",
    "swarmd.api.audit",
    "swarmd.api.proxy.upstream",
    "swarmd.console.access",
    "swarmd.console.assets",
    "swarmd.console.client",
    "swarmd.console.feed",
    "swarmd.console.main",
    "swarmd.console.server",
    "swarmd.console.stacks",
    "swarmd.console.terminal",
    "swarmd.dispatcher.control.loop",
    "swarmd.dispatcher.feed.digest_loop",
    "swarmd.dispatcher.logs",
    "swarmd.dispatcher.server",
    "swarmd.dns.forward",
    "swarmd.dns.probe",
    "swarmd.dns.server",
    "swarmd.dns.sockets",
    "swarmd.dns.standby",
    "swarmd.doctor.echo",
    "swarmd.doctor.limits",
    "swarmd.doctor.collect",
    "swarmd.engine.calls",
    "swarmd.engine.content",
    "swarmd.gossip.loop",
    "swarmd.ingress.loop",
    "swarmd.ingress.ipv6_relay.main",
    "swarmd.ingress.ipv6_relay.connections",
    "swarmd.ingress.virtual_ips.loop",
    "swarmd.lib.bell",
    "swarmd.lib.tasks",
    "swarmd.overlay.loop",
    "swarmd.overlay.prober",
    "swarmd.overlay.routing",
    "swarmd.overlay.tunnel",
    "swarmd.raft.links",
    "swarmd.raft.member",
    "swarmd.raft.snapshotter",
    "swarmd.raft.waiting",
    "swarmd.store.store",
}


def test_the_index_of_io_is_complete_and_has_no_line_too_many() -> None:
    found = {
        name_of(file)
        for file in files()
        if {name.split(".")[0] for name in imports(file)} & WORLD
        and not name_of(file).startswith(EDGES)
    }
    assert sorted(found ^ IO) == []


#: Sets that the simulator never iterates.  Its own tasks hash alike in every run.
BY_ADDRESS = {
    ("swarmd.console.feed", "Bell"),
    ("swarmd.dns.sockets", "_Stream"),
    ("swarmd.ingress.ipv6_relay.connections", "_Side"),
}


def test_no_set_is_ordered_by_memory_addresses() -> None:
    """A seed would then have several runs.  Use a dict without values, which keeps its order."""
    found = set()
    for file in files():
        for name in set(re.findall(r"\bset\[([\w.]+)\]", file.read_text())):
            kind = vars(importlib.import_module(name_of(file))).get(name.split(".")[0])
            kind = functools.reduce(getattr, name.split(".")[1:], kind)
            if isinstance(kind, type) and kind.__hash__ is object.__hash__:
                found.add((name_of(file), name))
    assert sorted(found ^ BY_ADDRESS) == []
