"""Evaluates the host's firewall: traces a packet through the chains that `iptables -S` lists.

Only matches on protocol, port, interface and state are evaluated.  A rule with other matches is
assumed neither to accept nor to drop.  An accept for specific senders or interfaces counts as open.
"""

import contextlib
import functools
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence

import msgspec

from swarmd.model.networking.devices import BRIDGE_PREFIX, VRRP_PROTOCOL

#: Stands for that protocol in lists of ports, although it has none.
VRRP = "0/vrrp"
_ENDS = {"ACCEPT": True, "DROP": False, "REJECT": False}
_DEEPEST = 20
#: `shlex` needs minutes for a word of some megabytes.
_LONGEST_LINE = 8192
#: Interfaces that carry no traffic from other nodes: loopback and those of containers.
INWARD = re.compile(r"lo|docker.*|br-.*|swb.*|veth.*|virbr.*|lxc.*|lxd.*")
#: What firewalld's services open.
_SERVICES = {
    "docker-swarm": ("2377/tcp", "7946/udp", "4789/udp"),
    "http": ("80/tcp",),
    "https": ("443/tcp",),
    "wireguard": ("51820/udp",),
}
_RICH_PORT = re.compile(r'port port="([\d-]+)" protocol="(\w+)"')
#: Of firewalld, for the engine's bridges.
_INWARD_ZONES = ("docker", "docker-forwarding", "libvirt", "libvirt-routed")
#: Words with a value that change nothing for a new packet from another node.
_HARMLESS = {"-m", "-s", "--comment", "--reject-with", "--ctstate", "--state", "--dst-type"}


class _Rule(msgspec.Struct, frozen=True):
    """Words of one rule: flag → value."""

    given: Mapping[str, str]
    #: flags with a "!" before them
    denied: frozenset[str]

    def matches(self, protocol: str, port: int) -> bool:
        """Whether the packet may be meant."""
        given = self.given
        state = given.get("--ctstate", given.get("--state", "NEW"))
        ports = given.get("--dport", given.get("--dports", str(port)))
        return (
            name_protocol(given.get("-p", protocol)) in (protocol, "all")
            and _has_port(ports, port)
            and "NEW" in state.split(",")
            and not INWARD.fullmatch(given.get("-i", "eth0"))
            and given.get("--dst-type", "LOCAL") == "LOCAL"
            and not self.denied
        )

    @property
    def is_plain(self) -> bool:
        """Whether nothing is asked that cannot be judged."""
        known = {"-A", "-p", "-i", "-j", "-g", "--dport", "--dports", *_HARMLESS}
        return self.given.keys() <= known

    @property
    def is_for_some(self) -> bool:
        """Whether it is about certain senders or links."""
        return not self.given.keys().isdisjoint(("-s", "-i"))


def name_protocol(listed: object) -> object:
    """Firewalls list VRRP by its name or by its number."""
    return "vrrp" if str(listed) == str(VRRP_PROTOCOL) else listed


def closed(listing: str, wanted: Sequence[str]) -> list[str]:
    """The `wanted` ports ("2377/tcp") that the rules close to new connections from outside."""
    policies, chains = _parsed(listing)

    @functools.cache  # many rules may lead to one chain
    def passes(chain: str, protocol: str, port: int, depth: int = 0) -> bool | None:
        """None: the chain says nothing of it."""
        if depth >= _DEEPEST:
            return policies.get(chain)
        for rule in chains.get(chain, ()):
            if not rule.matches(protocol, port):
                continue
            target = rule.given.get("-j", rule.given.get("-g", ""))
            if target == "RETURN" and rule.is_plain and not rule.is_for_some:
                return None
            verdict = _ENDS.get(target)
            if verdict is None:
                verdict = passes(target, protocol, port, depth + 1)
            elif not rule.is_plain or (not verdict and rule.is_for_some):
                continue
            if verdict is not None:
                return verdict
        return policies.get(chain)

    def is_closed(port: str) -> bool:
        number, _, protocol = port.partition("/")
        return passes("INPUT", protocol, int(number)) is False

    return list(filter(is_closed, wanted))


def has_engine_rules(listing: str) -> bool:
    """Whether a table jumps to the engine's chain, as `filter` and `nat` normally do."""
    return any(line.endswith((" -j DOCKER", " -j DOCKER-FORWARD")) for line in listing.splitlines())


def drops_outgoing(listing: str) -> bool:
    """Whether FORWARD drops by default, and no rule accepts all that the swarm's bridges send."""
    opened = rf"^-A (?!INPUT )\S+ -i {BRIDGE_PREFIX}\+ -j ACCEPT$"
    return "-P FORWARD DROP" in listing and not re.search(opened, listing, re.MULTILINE)


def active_zones(listing: str) -> list[str]:
    """The zones in `firewall-cmd --get-active-zones` that other nodes may be in."""
    lines = [line for line in listing.splitlines() if line.strip() and not line[0].isspace()]
    return [zone for line in lines if (zone := line.split()[0]) not in _INWARD_ZONES]


def closed_by_firewalld(listing: str, wanted: Sequence[str]) -> list[str]:
    """The `wanted` ports that no zone opens.  `listing` is `firewall-cmd --list-all` of each."""
    opened = list[str]()
    for line in map(str.strip, listing.splitlines()):
        kind, _, value = line.partition(" ")
        if line == "target: ACCEPT":
            return []
        if kind == "ports:":
            opened += value.split()
        elif kind == "protocols:":
            opened += [f"0-65535/{name_protocol(name)}" for name in value.split()]
        elif kind == "services:":
            opened += [port for name in value.split() for port in _SERVICES.get(name, ())]
        elif kind == "rule" and value.endswith("accept"):
            # It may be for certain senders: the other nodes, then.
            if named := _RICH_PORT.search(value):
                opened.append(f"{named[1]}/{named[2]}")
            elif "service name=" not in value:
                return []
    ranges = [port.replace("-", ":").split("/") for port in opened]
    asked = [port.split("/") for port in wanted]
    return [
        f"{number}/{protocol}"
        for number, protocol in asked
        if not any(_has_port(ports, int(number)) for ports, kind in ranges if kind == protocol)
    ]


def _parsed(listing: str) -> tuple[dict[str, bool], dict[str, list[_Rule]]]:
    """Policies of the built-in chains, and the rules of all."""
    policies = {}
    chains = dict[str, list[_Rule]]()
    for line in listing.splitlines():
        if len(line) > _LONGEST_LINE:
            raise ValueError("no rule is that long")
        words: list[str] = []
        with contextlib.suppress(ValueError):  # a comment with an odd quote
            words = shlex.split(line)
        if words[:1] == ["-P"]:
            policies[words[1]] = words[2] == "ACCEPT"
        elif words[:1] == ["-A"]:
            chains.setdefault(words[1], []).append(_rule(words))
    return policies, chains


def _rule(words: Sequence[str]) -> _Rule:
    given = {}
    denied = set()
    is_denied = False
    for flag, value in _flags(words):
        if flag == "!":
            is_denied = True
            continue
        given[flag] = value
        if is_denied:
            denied.add(flag)
        is_denied = False
    return _Rule(given, frozenset(denied))


def _flags(words: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Each flag with the words up to the next one."""
    position = 0
    while position < len(words):
        flag = words[position]
        end = position + 1
        while end < len(words) and not words[end].startswith(("-", "!")):
            end += 1
        yield flag, " ".join(words[position + 1 : end])
        position = end


def _has_port(text: str, port: int) -> bool:
    """`2377`, `80,2377`, `2000:3000`."""
    for part in text.split(","):
        first, colon, last = part.partition(":")
        if first.isdecimal() and int(first) <= port <= int(last if colon else first):
            return True
    return False
