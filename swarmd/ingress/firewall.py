"""Computes the iptables rules that let cluster traffic through the host's firewall.

Containers query this node's resolver through the host's INPUT chain, in which many hosts drop
packets by default.  The engine's FORWARD chain drops what the engine did not publish itself.

The chain `SWARMD-FORWARD` accepts what the routing mesh forwards to published ports.  An
administrator's rules in DOCKER-USER must run before it, so there are two jumps to it.  The first is
the last rule of DOCKER-USER.  The second is in FORWARD, after the jump to DOCKER-USER, for packets
that left that chain by RETURN.  When the engine restarts, it keeps DOCKER-USER, and inserts its own
chains before the second jump.

The wanted rules follow from the *plane* (`DataPlane`), the network configuration that the leader
sends to this node.
"""

import re
from collections.abc import Iterator, Sequence

from swarmd.ingress.marks import MARK, MARK_MASK, ROUTING_TABLE_NAME, TABLE
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.devices import ACCEPT_ROUTED, BRIDGE_PREFIX, RESOLVER_PORT, bridge_name

#: With `-w`, iptables waits for its lock instead of failing.
IPTABLES = ("iptables", "-w", "5")
#: The command that lists the current rules.
LIST = (*IPTABLES, "-S")

FORWARD = "SWARMD-FORWARD"
_DOCKER_USER = "DOCKER-USER"
#: The nftables name of the table that contains our rules.
_TABLE = "filter"
#: The chains that contain our rules, as (table, chain).
_WATCHED_CHAINS = {(_TABLE, chain) for chain in ("INPUT", "FORWARD", _DOCKER_USER, FORWARD)}
_JUMP = f"-j {FORWARD}"
_JUMP_TO_USER = f"-j {_DOCKER_USER}"
_ACCEPT_MARKED = f"-m connmark --mark {MARK:#x}/{MARK_MASK:#x} -j ACCEPT"
#: Our rules in INPUT.  Containers query this node's resolver, after the translation in `rules`.
#: `swarmd doctor` on other nodes sends echoes through the ingress network.
_INPUT_RULES = (
    f"-i {BRIDGE_PREFIX}+ -p udp -m udp --dport {RESOLVER_PORT} -j ACCEPT",
    f"-i {BRIDGE_PREFIX}+ -p tcp -m tcp --dport {RESOLVER_PORT} -j ACCEPT",
    f"-i {BRIDGE_PREFIX}+ -p icmp -m icmp --icmp-type 8 -j ACCEPT",
)
#: Our rules that a running kernel may have straight in DOCKER-USER, rather than behind the jump.
_STRAY_RULE = re.compile(
    rf"-[io] {BRIDGE_PREFIX}\d+ -m conntrack --ctstate DNAT -j ACCEPT|{re.escape(_ACCEPT_MARKED)}"
)


def changes(plane: DataPlane, listed: str) -> list[tuple[str, ...]]:
    """Return the commands that turn the `iptables -S` listing into the wanted rules.

    Other programs' rules are left alone.
    """
    current = _FilterTable(listed)
    return [(*IPTABLES, *line.split()) for line in _diff_commands(plane, current)]


def lacks_rules(plane: DataPlane, listed: str) -> bool:
    """Return whether rules of ours are missing, and not just out of place.

    The engine moves its own rules to the top when it starts or creates a network.  Reordering
    swarmd's rules after that is routine, and is not reported as a repair.
    """
    current = _FilterTable(listed)
    accepts = _forward_rules(plane)
    wanted_by_chain = {
        FORWARD: accepts,
        "FORWARD": (_JUMP,) if accepts else (),
        "INPUT": _INPUT_RULES if plane.networks else (),
    }
    return any(
        rule not in current.rules_in(chain)
        for chain, rules in wanted_by_chain.items()
        for rule in rules
    )


def is_ours(table: str, chain: str) -> bool:
    """Return whether a change in this chain may affect swarmd's rules or rules that precede them.

    An empty `chain` means that the table was deleted.  An empty `table` means that the place of the
    change is unknown.
    """
    if not table:
        return True
    if not chain:
        return table in (TABLE, ROUTING_TABLE_NAME, _TABLE)
    return (table, chain) in _WATCHED_CHAINS


class _FilterTable:
    """The filter table, parsed from `iptables -S`."""

    def __init__(self, listed: str) -> None:
        # Each line is `-N CHAIN`, `-P CHAIN POLICY` or `-A CHAIN RULE`.
        lines = [line.split(" ", 2) for line in listed.splitlines()]
        self.chains = {words[1] for words in lines if words[0] == "-N"}
        #: whether FORWARD drops by default, and the engine has no rules that open it for bridges
        self.drops_bridged = ["-P", "FORWARD", "DROP"] in lines and "DOCKER" not in self.chains
        self._rules = [(words[1], words[2]) for words in lines if words[0] == "-A" and words[2:]]

    def rules_in(self, chain: str) -> list[str]:
        """Return a chain's rules, without `-A` and the chain's name."""
        return [rule for name, rule in self._rules if name == chain]

    def insert_first(self, chain: str, rule: str) -> str:
        """Insert a rule at the top of a chain in this copy, and return the matching command."""
        self._rules.insert(0, (chain, rule))
        return f"-I {chain} 1 {rule}"


def _diff_commands(plane: DataPlane, current: _FilterTable) -> Iterator[str]:
    """Yield the iptables arguments that turn the current rules into the wanted ones."""
    accept_rules = (*_forward_rules(plane), *_intra_network_rules(plane, current))
    if accept_rules and FORWARD not in current.chains:
        yield f"-N {FORWARD}"
    # Add before deleting, and never flush, so that traffic is accepted throughout.
    yield from (
        f"-A {FORWARD} {rule}" for rule in accept_rules if rule not in current.rules_in(FORWARD)
    )
    yield from (
        f"-D {FORWARD} {rule}" for rule in current.rules_in(FORWARD) if rule not in accept_rules
    )
    lacks_jump_to_user = _DOCKER_USER in current.chains and _JUMP_TO_USER not in current.rules_in(
        "FORWARD"
    )
    if accept_rules and lacks_jump_to_user:
        # Reloading saved rules removes the engine's jump to DOCKER-USER.  Without it, the traffic
        # that we accept would bypass the administrator's rules there.
        yield current.insert_first("FORWARD", _JUMP_TO_USER)
    if accept_rules:
        yield from _place_jump(_DOCKER_USER, _position_in_docker_user(current), current)
        yield from _place_jump("FORWARD", _position_in_forward(current), current)
    else:
        yield from _place_jump(_DOCKER_USER, None, current)
        yield from _place_jump("FORWARD", None, current)
    if not accept_rules and FORWARD in current.chains:
        yield f"-X {FORWARD}"
    if plane.networks:
        yield from (
            f"-I INPUT {rule}" for rule in _INPUT_RULES if rule not in current.rules_in("INPUT")
        )
    else:
        yield from (
            f"-D INPUT {rule}" for rule in current.rules_in("INPUT") if rule in _INPUT_RULES
        )


def _forward_rules(plane: DataPlane) -> tuple[str, ...]:
    """Return the rules that accept the mesh's traffic, and traffic routed between segments."""
    routed = (ACCEPT_ROUTED,) if any(network.segments for network in plane.networks) else ()
    if plane.ingress is None:
        return routed
    bridge = bridge_name(plane.ingress.vni)
    return (
        # The engine accepts these too, but only after a rule for each of its networks.
        f"-i {BRIDGE_PREFIX}+ -o {BRIDGE_PREFIX}+ -m conntrack --ctstate ESTABLISHED -j ACCEPT",
        f"-o {bridge} -m conntrack --ctstate DNAT -j ACCEPT",
        f"-i {bridge} -m conntrack --ctstate DNAT -j ACCEPT",
        # A task may answer through its own network.
        f"-i {BRIDGE_PREFIX}+ -m conntrack --ctstate DNAT --ctdir REPLY -j ACCEPT",
        _ACCEPT_MARKED,
        # Traffic from another node to a local task.  Engines accept it themselves, unless they
        # filter with nftables; ufw's FORWARD chain is then still closed.
        f"-i {bridge} -o {bridge} -j ACCEPT",
        *routed,
    )


def _intra_network_rules(plane: DataPlane, current: _FilterTable) -> list[str]:
    """Return rules that accept traffic inside each network: br_netfilter sends it to FORWARD.

    An engine that filters here accepts it as well, but only after several rules for each of its
    networks.  Internal networks are left to the engine's rules, which also check the addresses.
    """
    engine_filters_here = "DOCKER" in current.chains
    rules = []
    for network in plane.networks:
        if network.is_ingress:
            continue
        if current.drops_bridged or (engine_filters_here and not network.is_internal):
            bridge = bridge_name(network.vni)
            rules.append(f"-i {bridge} -o {bridge} -j ACCEPT")
    return rules


def _position_in_docker_user(current: _FilterTable) -> int | None:
    """Return where our jump belongs in DOCKER-USER; None if that chain does not exist.

    That is at its end, but before the RETURN with which engines up to 27 close it.
    """
    if _DOCKER_USER not in current.chains:
        return None
    foreign = _foreign_rules(current.rules_in(_DOCKER_USER))
    return foreign.index("-j RETURN") if "-j RETURN" in foreign else len(foreign)


def _position_in_forward(current: _FilterTable) -> int:
    """Return where our jump belongs in FORWARD: right after the jump to DOCKER-USER.

    If there is no such jump, the engine filters with nftables or not at all, and ours goes last.
    """
    foreign = _foreign_rules(current.rules_in("FORWARD"))
    return foreign.index(_JUMP_TO_USER) + 1 if _JUMP_TO_USER in foreign else len(foreign)


def _foreign_rules(rules: Sequence[str]) -> list[str]:
    """Return the rules of other programs."""
    return [rule for rule in rules if rule != _JUMP and not _STRAY_RULE.fullmatch(rule)]


def _place_jump(chain: str, position: int | None, current: _FilterTable) -> Iterator[str]:
    """Yield the commands that put our jump after `position` foreign rules, or remove it if None."""
    rules = current.rules_in(chain)
    wanted_rules = _foreign_rules(rules)
    if position is not None:
        wanted_rules.insert(position, _JUMP)
    if rules != wanted_rules:
        yield from (
            f"-D {chain} {rule}" for rule in rules if rule == _JUMP or _STRAY_RULE.fullmatch(rule)
        )
        if position is not None:
            yield f"-I {chain} {position + 1} {_JUMP}"
