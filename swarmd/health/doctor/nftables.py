"""Traces a packet through the host's own rules in `nft -j list ruleset`.  Pure.

Every chain at a hook can drop a packet, even if a chain of the engine or of swarmd accepted it.  A
rule with matches that cannot be evaluated is assumed neither to accept nor to drop.  An accept for
specific senders or interfaces counts as open.
"""

import enum
from collections.abc import Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

import msgspec

from swarmd.health.doctor.facts import Drops
from swarmd.health.doctor.firewall import INWARD, name_protocol
from swarmd.model.networking.devices import BRIDGE_PREFIX, RESOLVER_PORT

type Json = Any
#: Family, table and chain, as `nft` takes them.
type _ObjectPath = tuple[str, str, str]

#: These tables are skipped, because swarmd, the engine and firewalld manage them.
_MANAGED_TABLES = ("swarmd", "docker-bridges", "firewalld")
_MAX_JUMP_DEPTH = 20
#: Headers that a packet of any family has, or may have.
_COMMON_HEADERS = ("ether", "th")
#: Maps the family of a table or header to its name in `meta nfproto`.
_FAMILIES = {"ip": "ipv4", "ip6": "ipv6"}
#: The statements that end a packet's path, and whether they let it pass.
_VERDICTS = {"accept": True, "drop": False, "reject": False}


class Packet(msgspec.Struct, frozen=True):
    """The first packet of a connection."""

    protocol: str
    port: int
    #: The input interface.  It is empty for a network card.
    comes_by: str = ""
    #: The output interface.  It is empty for a network card, or for this host itself.
    leaves_by: str = ""
    family: str = "ip"


class _Match(enum.IntEnum):
    """Whether a rule matches a packet.  Among several conditions, the highest value decides."""

    YES = 0
    #: matches some such packets, depending on sender or interface
    SOME = 1
    UNKNOWN = 2
    NO = 3


class Tables:
    """The host's nftables rules, parsed for tracing packets."""

    def __init__(self, listing: str, *, has_iptables: bool) -> None:
        """Parse the listing.

        With `has_iptables`, the tables `ip filter` and `ip6 filter` belong to iptables and are
        skipped.
        """
        #: Each base chain with its hook, and whether its policy is to accept.
        self._base_chains: list[tuple[_ObjectPath, str, bool]] = []
        self._rules: dict[_ObjectPath, list[Sequence[Json]]] = {}
        self._sets: dict[_ObjectPath, Sequence[Json]] = {}
        for entry in msgspec.json.decode(listing or '{"nftables": []}')["nftables"]:
            ((kind, attributes),) = entry.items()
            family = attributes.get("family")
            table = attributes.get("table")
            if family not in (*_FAMILIES, "inet") or table in _MANAGED_TABLES:
                continue
            if has_iptables and family in _FAMILIES and table == "filter":
                continue
            if kind == "chain" and attributes.get("type") == "filter":
                policy_accepts = attributes.get("policy", "accept") == "accept"
                self._base_chains.append(
                    ((family, table, attributes["name"]), attributes["hook"], policy_accepts)
                )
            elif kind == "rule":
                self._rules.setdefault((family, table, attributes["chain"]), []).append(
                    attributes["expr"]
                )
            elif kind == "set":
                self._sets[family, table, attributes["name"]] = attributes.get("elem", ())

    def dropping(self, hook: str, packet: Packet) -> str:
        """Return the chain that drops the packet, such as "inet filter input", or an empty string."""
        for place, chain_hook, policy_accepts in self._base_chains:
            if chain_hook == hook and place[0] in (packet.family, "inet"):
                verdict = self._find_verdict(place, packet)
                is_accepted = policy_accepts if verdict is None else verdict
                if not is_accepted:
                    return " ".join(place)
        return ""

    def _find_verdict(self, place: _ObjectPath, packet: Packet, depth: int = 0) -> bool | None:
        """Return whether the chain accepts the packet, or None if it does not decide."""
        if depth < _MAX_JUMP_DEPTH:
            for statements in self._rules.get(place, ()):
                fit, action = self._evaluate_rule(place, statements, packet)
                if fit is _Match.NO or not action:
                    continue
                ((kind, value),) = action.items()
                if kind == "return":
                    if fit is _Match.YES:
                        return None
                    continue
                verdict = _VERDICTS.get(kind)
                if kind in ("jump", "goto"):
                    verdict = self._find_verdict((*place[:2], value["target"]), packet, depth + 1)
                # An accept counts even if it is only for some senders.  A drop must be for all.
                weakest_sufficient_match = _Match.SOME if verdict else _Match.YES
                if verdict is not None and fit <= weakest_sufficient_match:
                    return verdict
        return None

    def _evaluate_rule(
        self, place: _ObjectPath, statements: Sequence[Json], packet: Packet
    ) -> tuple[_Match, Mapping[str, Json]]:
        """Return how far the rule matches the packet, and the rule's action."""
        fit = _Match.YES
        for statement in statements:
            match statement:
                case {"match": {"op": op, "left": left, "right": right}}:
                    values = list(self._expand_values(place, right))
                    fit = max(fit, _match_condition(left, values, packet, is_negated=op == "!="))
                case {"vmap": {"key": key, "data": {"set": pairs}}}:
                    for value, action in pairs:
                        key_fit = _match_condition(
                            key, list(self._expand_values(place, value)), packet
                        )
                        if key_fit is not _Match.NO:
                            return max(fit, key_fit), action
                    return _Match.NO, {}
                case {"accept": _} | {"drop": _} | {"reject": _} | {"return": _}:
                    return fit, statement
                case {"jump": _} | {"goto": _}:
                    return fit, statement
                case {"counter": _} | {"log": _}:
                    pass
                case {"limit": {"rate": _, **more}} if not more.get("inv"):
                    pass
                case _:
                    fit = max(fit, _Match.UNKNOWN)
        return fit, {}

    def _expand_values(self, place: _ObjectPath, right: Json) -> Iterator[Json]:
        """Yield the values on the right side of a match, including the members of named sets."""
        match right:
            case str() if right.startswith("@"):
                for value in self._sets.get((*place[:2], right[1:]), ()):
                    yield from self._expand_values(place, value)
            case {"set": values} | list(values):
                for value in values:
                    yield from self._expand_values(place, value)
            case {"elem": {"val": value}}:
                yield value
            case _:
                yield right


def _match_condition(
    left: Json, values: Sequence[Json], packet: Packet, *, is_negated: bool = False
) -> _Match:
    """Test whether the packet's field `left` is among the values, or is not if `is_negated`."""
    result: bool | _Match = _Match.UNKNOWN
    headers = (*_COMMON_HEADERS, packet.family, packet.protocol)
    match left:
        case {"payload": {"protocol": protocol}} if protocol not in headers:
            result = _Match.NO  # the packet lacks that header, so even a negated match fails
        case {"payload": {"protocol": "ip" | "ip6", "field": "saddr"}} | {"concat": _}:
            result = _Match.SOME
        case {"payload": {"field": "protocol" | "nexthdr"}} | {"meta": {"key": "l4proto"}}:
            result = packet.protocol in map(name_protocol, values)
        case {"payload": {"field": "dport"}}:
            result = any(_has_port(value, packet.port) for value in values)
        case {"meta": {"key": "nfproto" | "protocol"}}:
            result = not {packet.family, _FAMILIES[packet.family]}.isdisjoint(values)
        case {"meta": {"key": "iif" | "iifname"}}:
            result = _match_link(packet.comes_by, values)
        case {"meta": {"key": "oif" | "oifname"}}:
            result = _match_link(packet.leaves_by, values)
        case {"ct": {"key": "state"}}:
            result = "new" in values
    if isinstance(result, _Match):
        return result
    return _Match.YES if result is not is_negated else _Match.NO


def _match_link(link: str, names: Sequence[str]) -> bool | _Match:
    """Match an interface.  An empty `link` stands for the host's network card.

    The card's name is unknown, so it may be any name that is not loopback's, the tunnel's or a
    container's.
    """
    if not link and not all(map(INWARD.fullmatch, names)):
        return _Match.SOME
    return any(fnmatchcase(link, name) for name in names)


def _has_port(value: Json, port: int) -> bool:
    match value:
        case {"range": [first, last]}:
            return bool(first <= port <= last)
    return bool(value == port)


def drops_of(tables: Tables, ports: Iterable[str], tunnelled: Iterable[Packet] = ()) -> Drops:
    """Find the chains that drop swarm traffic, given the nodes' ports ("2377/tcp").

    `tunnelled` has the kinds of VXLAN packets that arrive through the WireGuard link.
    """
    blocking_chains = {}
    for port in ports:
        number, _, protocol = port.partition("/")
        blocking_chains[port] = tables.dropping("input", Packet(protocol, int(number)))
    link = f"{BRIDGE_PREFIX}1"
    tunnel_chains = (tables.dropping("input", packet) for packet in tunnelled)
    return Drops(
        ports={port: chain for port, chain in blocking_chains.items() if chain},
        names=tables.dropping("input", Packet("udp", RESOLVER_PORT, comes_by=link)),
        outwards=tables.dropping("forward", Packet("tcp", 443, comes_by=link)),
        encrypted=next(filter(None, tunnel_chains), ""),
    )


def read_drops(
    listing: str, ports: Iterable[str], *, has_iptables: bool, tunnelled: Iterable[Packet] = ()
) -> Drops:
    """Call `drops_of` for a listing.  Its format varies with nft's version, and may be unreadable."""
    try:
        return drops_of(Tables(listing, has_iptables=has_iptables), ports, tunnelled)
    except ValueError, TypeError, LookupError, AttributeError, RecursionError:
        return Drops(is_unreadable=True)
