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

from swarmd.model.networking.devices import BRIDGE_PREFIX, TUNNEL, VRRP_PROTOCOL

#: Stands for VRRP in lists of ports, although that protocol has no ports.
VRRP = "0/vrrp"
#: The targets that end a packet's path, and whether they let it pass.
_VERDICTS = {"ACCEPT": True, "DROP": False, "REJECT": False}
_MAX_JUMP_DEPTH = 20
#: Longer lines are refused, because `shlex` needs minutes for a word of some megabytes.
_MAX_LINE_CHARS = 8192
#: Interfaces whose rules open no port to other nodes: loopback, the tunnel, and those of containers.
INWARD = re.compile(rf"lo|docker.*|br-.*|swb.*|{TUNNEL}|veth.*|virbr.*|lxc.*|lxd.*")
#: The ports that each of firewalld's predefined services opens.
_SERVICES = {
    "docker-swarm": ("2377/tcp", "7946/udp", "4789/udp"),
    "http": ("80/tcp",),
    "https": ("443/tcp",),
    "wireguard": ("51820/udp",),
}
_RICH_PORT = re.compile(r'port port="([\d-]+)" protocol="(\w+)"')
#: The zones of firewalld that hold local bridges, and no other nodes.
_LOCAL_BRIDGE_ZONES = ("docker", "docker-forwarding", "libvirt", "libvirt-routed")
#: The options that change nothing for a new packet from another node.
_HARMLESS_OPTIONS = {"-m", "-s", "--comment", "--reject-with", "--ctstate", "--state", "--dst-type"}


class _Rule(msgspec.Struct, frozen=True):
    """One parsed rule."""

    #: The value of each flag.
    options: Mapping[str, str]
    #: The flags that a "!" negates.
    negated: frozenset[str]

    def matches(self, protocol: str, port: int) -> bool:
        """Return whether the rule may match a new packet from another node."""
        options = self.options
        state = options.get("--ctstate", options.get("--state", "NEW"))
        ports = options.get("--dport", options.get("--dports", str(port)))
        return (
            name_protocol(options.get("-p", protocol)) in (protocol, "all")
            and _has_port(ports, port)
            and "NEW" in state.split(",")
            and not INWARD.fullmatch(options.get("-i", "eth0"))
            and options.get("--dst-type", "LOCAL") == "LOCAL"
            and not self.negated
        )

    @property
    def is_understood(self) -> bool:
        """Whether the rule has only options that this module can evaluate."""
        known_options = {"-A", "-p", "-i", "-j", "-g", "--dport", "--dports", *_HARMLESS_OPTIONS}
        return self.options.keys() <= known_options

    @property
    def is_source_specific(self) -> bool:
        """Whether the rule applies only to certain senders or interfaces."""
        return not self.options.keys().isdisjoint(("-s", "-i"))


def name_protocol(listed: object) -> object:
    """Return a listed protocol, with VRRP's number replaced by its name.  Firewalls use both."""
    return "vrrp" if str(listed) == str(VRRP_PROTOCOL) else listed


def closed(listing: str, wanted: Sequence[str]) -> list[str]:
    """Return the `wanted` ports, such as "2377/tcp", that new connections cannot reach."""
    policies, chains = _parse_listing(listing)

    @functools.cache  # many rules may lead to one chain
    def passes(chain: str, protocol: str, port: int, depth: int = 0) -> bool | None:
        """Return whether the chain accepts the packet, or None if it does not decide."""
        if depth >= _MAX_JUMP_DEPTH:
            return policies.get(chain)
        for rule in chains.get(chain, ()):
            if not rule.matches(protocol, port):
                continue
            target = rule.options.get("-j", rule.options.get("-g", ""))
            if target == "RETURN" and rule.is_understood and not rule.is_source_specific:
                return None
            verdict = _VERDICTS.get(target)
            if verdict is None:
                verdict = passes(target, protocol, port, depth + 1)
            elif not rule.is_understood or (not verdict and rule.is_source_specific):
                continue  # a drop for only some senders is assumed not to hit the other nodes
            if verdict is not None:
                return verdict
        return policies.get(chain)

    def is_closed(port: str) -> bool:
        number, _, protocol = port.partition("/")
        return passes("INPUT", protocol, int(number)) is False

    return list(filter(is_closed, wanted))


def has_engine_rules(listing: str) -> bool:
    """Return whether a table jumps to the engine's chain, as `filter` and `nat` normally do."""
    return any(line.endswith((" -j DOCKER", " -j DOCKER-FORWARD")) for line in listing.splitlines())


def drops_outgoing(listing: str) -> bool:
    """Whether FORWARD drops by default, and no rule accepts all that the swarm's bridges send."""
    opened = rf"^-A (?!INPUT )\S+ -i {BRIDGE_PREFIX}\+ -j ACCEPT$"
    return "-P FORWARD DROP" in listing and not re.search(opened, listing, re.MULTILINE)


def active_zones(listing: str) -> list[str]:
    """Return the zones in `firewall-cmd --get-active-zones` that other nodes may be in."""
    lines = [line for line in listing.splitlines() if line.strip() and not line[0].isspace()]
    return [zone for line in lines if (zone := line.split()[0]) not in _LOCAL_BRIDGE_ZONES]


def closed_by_firewalld(listing: str, wanted: Sequence[str]) -> list[str]:
    """Return the `wanted` ports that no zone opens.

    `listing` is the output of `firewall-cmd --list-all` for each zone.
    """
    open_ports = list[str]()
    for line in map(str.strip, listing.splitlines()):
        kind, _, value = line.partition(" ")
        if line == "target: ACCEPT":
            return []
        if kind == "ports:":
            open_ports += value.split()
        elif kind == "protocols:":
            open_ports += [f"0-65535/{name_protocol(name)}" for name in value.split()]
        elif kind == "services:":
            open_ports += [port for name in value.split() for port in _SERVICES.get(name, ())]
        elif kind == "rule" and value.endswith("accept"):
            # If the rule is for certain senders, assume that they are the other nodes.
            if rich_port := _RICH_PORT.search(value):
                open_ports.append(f"{rich_port[1]}/{rich_port[2]}")
            elif "service name=" not in value:
                return []  # the rule names neither a port nor a service, so all ports count as open
    ranges = [port.replace("-", ":").split("/") for port in open_ports]
    wanted_pairs = [port.split("/") for port in wanted]
    return [
        f"{number}/{protocol}"
        for number, protocol in wanted_pairs
        if not any(_has_port(ports, int(number)) for ports, kind in ranges if kind == protocol)
    ]


def _parse_listing(listing: str) -> tuple[dict[str, bool], dict[str, list[_Rule]]]:
    """Return the policies of the built-in chains, and the rules of all chains."""
    policies = {}
    chains = dict[str, list[_Rule]]()
    for line in listing.splitlines():
        if len(line) > _MAX_LINE_CHARS:
            raise ValueError("no rule is that long")
        words: list[str] = []
        with contextlib.suppress(ValueError):  # a comment with an odd quote
            words = shlex.split(line)
        if words[:1] == ["-P"]:
            policies[words[1]] = words[2] == "ACCEPT"
        elif words[:1] == ["-A"]:
            chains.setdefault(words[1], []).append(_parse_rule(words))
    return policies, chains


def _parse_rule(words: Sequence[str]) -> _Rule:
    values = {}
    negated = set()
    is_negated = False
    for flag, value in _split_flags(words):
        if flag == "!":
            is_negated = True
            continue
        values[flag] = value
        if is_negated:
            negated.add(flag)
        is_negated = False
    return _Rule(values, frozenset(negated))


def _split_flags(words: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield each flag with its value, which is the words up to the next flag."""
    position = 0
    while position < len(words):
        flag = words[position]
        end = position + 1
        while end < len(words) and not words[end].startswith(("-", "!")):
            end += 1
        yield flag, " ".join(words[position + 1 : end])
        position = end


def _has_port(text: str, port: int) -> bool:
    """Return whether a list such as `2377`, `80,2377` or `2000:3000` includes the port."""
    for part in text.split(","):
        first, colon, last = part.partition(":")
        if first.isdecimal() and int(first) <= port <= int(last if colon else first):
            return True
    return False
