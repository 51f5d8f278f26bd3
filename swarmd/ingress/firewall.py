"""The iptables rules that let cluster traffic through the host's firewall.

Containers query this node's resolver through the host's INPUT chain, which many hosts close.  The
engine's FORWARD chain drops what the engine did not publish itself.

The chain `SWARMD-FORWARD` accepts what the mesh forwards.  It runs after an administrator's rules
in DOCKER-USER: as the last rule there, and again after that chain for packets that left it by
RETURN.  The engine keeps DOCKER-USER across restarts, and inserts its own chains between the two.
"""

import re
from collections.abc import Iterator, Sequence

from swarmd.ingress.marks import MARK, MARK_MASK, TABLE
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.devices import ACCEPT_ROUTED, BRIDGE_PREFIX, RESOLVER_PORT, bridge_name

#: Waits for whoever holds the lock of iptables.
IPTABLES = ("iptables", "-w", "5")
#: The command whose output is read here.
LIST = (*IPTABLES, "-S")

FORWARD = "SWARMD-FORWARD"
_USER = "DOCKER-USER"
#: As nftables calls the table and the chains that have rules of ours.
_TABLE = "filter"
_PLACES = {(_TABLE, chain) for chain in ("INPUT", "FORWARD", _USER, FORWARD)}
_JUMP = f"-j {FORWARD}"
_ASK_USER = f"-j {_USER}"
_MARKED = f"-m connmark --mark {MARK:#x}/{MARK_MASK:#x} -j ACCEPT"
#: Our rules in INPUT.  Containers ask this node's resolver, behind the translation in `rules`.
#: `swarmd doctor` on other nodes sends echoes through the ingress network.
_QUESTIONS = (
    f"-i {BRIDGE_PREFIX}+ -p udp -m udp --dport {RESOLVER_PORT} -j ACCEPT",
    f"-i {BRIDGE_PREFIX}+ -p tcp -m tcp --dport {RESOLVER_PORT} -j ACCEPT",
    f"-i {BRIDGE_PREFIX}+ -p icmp -m icmp --icmp-type 8 -j ACCEPT",
)
#: Rules that the first versions wrote straight into DOCKER-USER.
_OLD = re.compile(
    rf"-[io] {BRIDGE_PREFIX}\d+ -m conntrack --ctstate DNAT -j ACCEPT|{re.escape(_MARKED)}"
)


def changes(plane: DataPlane, listed: str) -> list[tuple[str, ...]]:
    """The commands that turn the `iptables -S` listing into the wanted rules.

    Other programs' rules stay.
    """
    there = _Rules(listed)
    return [(*IPTABLES, *line.split()) for line in _changes(plane, there)]


def lacks_rules(plane: DataPlane, listed: str) -> bool:
    """Whether rules of ours are missing, and not just out of place.

    The engine moves its own rules to the top when it starts or creates a network.  Following it is
    routine, and no repair.
    """
    there, accepts = _Rules(listed), _accepts(plane)
    wanted = {
        FORWARD: accepts,
        "FORWARD": (_JUMP,) if accepts else (),
        "INPUT": _QUESTIONS if plane.networks else (),
    }
    return any(rule not in there.of(chain) for chain, rules in wanted.items() for rule in rules)


def is_ours(table: str, chain: str) -> bool:
    """Whether a change in this chain may affect swarmd's rules or rules that precede them.

    An empty `chain` means that the table was deleted.  An empty `table` means an unknown place.
    """
    return not table or (not chain and table in (TABLE, _TABLE)) or (table, chain) in _PLACES


class _Rules:
    """The table as it is listed."""

    def __init__(self, listed: str) -> None:
        lines = [line.split(" ", 2) for line in listed.splitlines()]
        self.chains = {words[1] for words in lines if words[0] == "-N"}
        #: FORWARD drops by default, and the engine has no rules here that open it for its bridges
        self.drops_bridged = ["-P", "FORWARD", "DROP"] in lines and "DOCKER" not in self.chains
        self._rules = [(words[1], words[2]) for words in lines if words[0] == "-A" and words[2:]]

    def of(self, chain: str) -> list[str]:
        """Without `-A` and the chain's name."""
        return [rule for name, rule in self._rules if name == chain]

    def put_first(self, chain: str, rule: str) -> str:
        """The command that does it."""
        self._rules.insert(0, (chain, rule))
        return f"-I {chain} 1 {rule}"


def _changes(plane: DataPlane, there: _Rules) -> Iterator[str]:
    accepts = (*_accepts(plane), *_within(plane, there))
    if accepts and FORWARD not in there.chains:
        yield f"-N {FORWARD}"
    # One by one: at no time is nothing accepted.
    yield from (f"-A {FORWARD} {rule}" for rule in accepts if rule not in there.of(FORWARD))
    yield from (f"-D {FORWARD} {rule}" for rule in there.of(FORWARD) if rule not in accepts)
    if accepts and _USER in there.chains and _ASK_USER not in there.of("FORWARD"):
        # Saved rules that are loaded again take the engine's jump away: the administrator's rules
        # in the chain would hold for nothing that we accept behind it.
        yield there.put_first("FORWARD", _ASK_USER)
    for chain, place in ((_USER, _end_of_user(there)), ("FORWARD", _behind_user(there))):
        yield from _jump(chain, place if accepts else None, there)
    if not accepts and FORWARD in there.chains:
        yield f"-X {FORWARD}"
    if plane.networks:
        yield from (f"-I INPUT {rule}" for rule in _QUESTIONS if rule not in there.of("INPUT"))
    else:
        yield from (f"-D INPUT {rule}" for rule in there.of("INPUT") if rule in _QUESTIONS)


def _accepts(plane: DataPlane) -> tuple[str, ...]:
    """What the mesh forwards, and what is routed between segments."""
    routed = (ACCEPT_ROUTED,) if any(network.segments for network in plane.networks) else ()
    if plane.ingress is None:
        return routed
    bridge = bridge_name(plane.ingress.vni)
    return (
        # The engine accepts these too, but only after a rule for each of its networks.
        f"-i {BRIDGE_PREFIX}+ -o {BRIDGE_PREFIX}+ -m conntrack --ctstate ESTABLISHED -j ACCEPT",
        f"-o {bridge} -m conntrack --ctstate DNAT -j ACCEPT",
        f"-i {bridge} -m conntrack --ctstate DNAT -j ACCEPT",
        _MARKED,
        # To a task here, by another node.  Engines accept it themselves, unless they filter with
        # nftables: then ufw's FORWARD is closed all the same.
        f"-i {bridge} -o {bridge} -j ACCEPT",
        *routed,
    )


def _within(plane: DataPlane, there: _Rules) -> list[str]:
    """Traffic inside each of the other networks.  With br_netfilter it passes FORWARD, too.

    An engine that filters here accepts it as well, but only after several rules for each of its
    networks.  Internal networks are left to it, because it also checks their addresses.
    """
    bridges = (
        bridge_name(network.vni)
        for network in plane.networks
        if not network.is_ingress
        and (there.drops_bridged or ("DOCKER" in there.chains and not network.is_internal))
    )
    return [f"-i {bridge} -o {bridge} -j ACCEPT" for bridge in bridges]


def _end_of_user(there: _Rules) -> int | None:
    """Before the RETURN with which engines up to 27 close the chain; None without the chain."""
    if _USER not in there.chains:
        return None
    others = _others(there.of(_USER))
    return others.index("-j RETURN") if "-j RETURN" in others else len(others)


def _behind_user(there: _Rules) -> int:
    """At the end if the engine has no such chain: it filters with nftables, or not at all."""
    others = _others(there.of("FORWARD"))
    return others.index(_ASK_USER) + 1 if _ASK_USER in others else len(others)


def _others(rules: Sequence[str]) -> list[str]:
    return [rule for rule in rules if rule != _JUMP and not _OLD.fullmatch(rule)]


def _jump(chain: str, place: int | None, there: _Rules) -> Iterator[str]:
    """Our chain is asked behind so many rules of others, and nowhere else; None = not at all."""
    rules = there.of(chain)
    wanted = _others(rules)
    if place is not None:
        wanted.insert(place, _JUMP)
    if rules != wanted:
        yield from (f"-D {chain} {rule}" for rule in rules if rule == _JUMP or _OLD.fullmatch(rule))
        if place is not None:
            yield f"-I {chain} {place + 1} {_JUMP}"
