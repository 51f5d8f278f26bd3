"""Turns the results of the nodes' probes of one another into findings.  Pure.

A *finding* is a problem or a warning in the report of `swarmd doctor`.  An `Answered` has the
results of one node, and a `Reach` is the result of its probe of one other node.  A *slot* is one
replica of a service.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from collections.abc import Set as AbstractSet

import msgspec

from swarmd.defaults import NODE_PORT
from swarmd.health.clocks import clock_key
from swarmd.health.doctor.facts import Answered, Finding, Reach, Severity
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.model.network import MTU_OPTION
from swarmd.model.networking.devices import BRIDGE_PREFIX, RESOLVER_PORT
from swarmd.model.node_steps import QUORUM_STEPS, advise_joining, advise_leaving, advise_removing

#: A larger offset between clocks harms certificates and logs.
_MAX_CLOCK_OFFSET_S = 5.0
#: The bytes that WireGuard's headers add to a packet.
_TUNNEL_BYTES = 80
#: The frames of an encrypted network travel over IPv6, whose header is this much longer.
_IPV6_BYTES = 20
_NO_LEADER = (
    "The swarm has no leader, so nothing can be changed: more than half of the managers must answer "
    "one another"
)


def told_apart(nodes: Sequence[Answered]) -> Sequence[Answered]:
    """Add the node id to duplicate host names, which cloned machines often have."""
    counts = Counter(node.hostname for node in nodes)
    return [
        msgspec.structs.replace(node, hostname=f"{node.hostname} ({node.node_id[:12]})")
        if counts[node.hostname] > 1
        else node
        for node in nodes
    ]


def findings(nodes: Sequence[Answered]) -> list[Finding]:
    """Return the findings for each node and each pair of nodes, in the nodes' order."""
    return [
        *(finding for node in nodes for finding in _list_node_findings(node)),
        *_list_pair_findings(nodes),
    ]


def down(
    hostname: str,
    node_id: str,
    waiting: Sequence[str],
    *,
    is_manager: bool,
    advice: str = "",
    has_expired: bool = False,
) -> Finding:
    """Return the warning for a node that is down, and so was not checked.

    `waiting` names the slots whose data is on that node, and `advice` says how to recover the data.
    """
    data_note = (
        f", and has the data of {', '.join(waiting)}, which cannot run without it"
        if waiting
        else ""
    )
    name = hostname or node_id
    cause = f"{name} is down{data_note}"
    steps = [NextStep("start the host, or its swarmd")]
    if has_expired:
        cause += (
            ": its certificate has expired, so the managers refuse it even if host and swarmd run"
        )
        steps = [NextStep("let it return", ("swarmd", "node", "readmit", node_id))]
    condition = ", if it is lost for good"
    if advice:
        condition += " and you have restored what you can"
    else:
        steps.append(NextStep("see why, if both run", ("swarmd", "doctor"), host=name))
    loss = "it gives up all data there that has no backup"
    removal = advise_removing(node_id, name, condition, is_manager=is_manager, loss=loss)
    parts = (str(Advice(cause, steps)), advice, str(Advice("", (removal,))))
    return Finding(severity=Severity.WARNING, text=f"{'. '.join(filter(None, parts))}.")


def down_with_returning_slots(hostname: str, advice: str) -> Finding:
    """Return the warning for a node that is down while one of its slots fails over or is restored.

    It does not advise removing the node, which would end a fail-over.
    """
    return Finding(severity=Severity.WARNING, text=f"{hostname} is down: {advice}.")


def no_route_out(services: Sequence[str], entry: str) -> Finding:
    """Return the warning for a node without a default route.

    Its tasks cannot answer clients from other networks that connect through the node `entry`.
    """
    return Finding(
        severity=Severity.WARNING,
        text=f"This host has no default route, and {entry} has one. So its tasks of "
        f"{', '.join(services)} cannot answer clients from other networks that enter at {entry}. Add "
        "a route to those clients, or keep the tasks off this node with a constraint.",
    )


def unheard(node_id: str) -> Finding:
    """Return the warning for a node that joined but has not described itself to the leader."""
    return Finding(
        severity=Severity.WARNING,
        text=f"Node {node_id} has not reached the leader yet, and gets no tasks. If that lasts, the log of "
        "its swarmd says why.",
    )


def _list_node_findings(node: Answered) -> Iterator[Finding]:
    if node.is_locked:
        yield Finding(
            severity=Severity.PROBLEM,
            text="This manager waits for the swarm's unlock key; another manager shows it with "
            "`swarmd swarm unlock-key`. Until then its containers keep running, but cannot "
            "resolve names.",
            remedy="swarmd swarm unlock",
        )
    if node.is_leaderless:
        yield Finding(
            severity=Severity.PROBLEM,
            # There is no remedy to copy: on a host that is only cut off, `recover` would split it
            # from the swarm.
            text=f"{Advice(_NO_LEADER, QUORUM_STEPS)}.",
        )
    if node.examined is None:
        yield Finding(
            severity=Severity.PROBLEM,
            text=f"{node.hostname} does not answer: run `swarmd doctor` on that host.",
        )
    elif abs(node.ahead_s) > _MAX_CLOCK_OFFSET_S:
        side = "ahead of" if node.ahead_s > 0 else "behind"
        yield Finding(
            severity=Severity.WARNING,
            text=f"The clock of {node.hostname} is {abs(node.ahead_s):.0f} s {side} the one here.",
            remedy="timedatectl set-ntp true",
            key=clock_key(node.node_id),
        )


def _list_pair_findings(nodes: Sequence[Answered]) -> Iterator[Finding]:
    names = {node.node_id: node.hostname for node in nodes}
    broken = {node.node_id for node in nodes if _has_failures(node)}
    problems = {
        (node.hostname, names.get(reach.node_id, reach.hostname or reach.node_id)): text
        for node in nodes
        if node.examined
        for reach in node.examined.reaches
        if (text := _describe_path_problem(node, reach, broken))
    }
    # A problem that is the same in both directions is reported only once.
    for (source, target), text in problems.items():
        if problems.get((target, source)) != text:
            yield Finding(severity=Severity.PROBLEM, text=f"From {source} to {target}: {text}")
        elif source < target:
            yield Finding(severity=Severity.PROBLEM, text=f"Between {source} and {target}: {text}")


def _has_failures(node: Answered) -> bool:
    kept = node.examined.host.kept if node.examined else None
    return kept is not None and bool(kept.failures)


def _describe_path_problem(node: Answered, reach: Reach, broken: AbstractSet[str]) -> str:
    """Describe what fails on the path from the node to another, or return an empty string.

    `broken` are the nodes that could not set up their networks, which looks like a closed port.
    """
    udp_port = reach.tunnel_port or (node.examined.host.overlay_port if node.examined else 0)
    if reach.port_error:
        return _describe_port_problem(reach.port_error, reach.port)
    if not reach.is_heard:
        return "gossip does not arrive; open 7946/udp."
    if reach.small is False:  # even a small ping was lost; None would mean that none was tried
        advice = f"open {udp_port}/udp"
        if broken & {node.node_id, reach.node_id}:
            advice = f"fix the hosts' own problems first, then check that {udp_port}/udp is open"
        return f"no packet of the overlay networks comes back; {advice}."
    if reach.full is False:  # only a ping of the full MTU was lost
        return (
            f"small packets of the overlay networks come back, those of {reach.full_bytes} bytes do "
            f"not: the path's MTU is below the network card's. {_advise_lower_mtu(reach)}"
        )
    if reach.has_tcp is False:
        return (
            "pings through the overlay networks come back, TCP does not. Some network cards "
            "corrupt it, as VMware's vmxnet3 does: try `ethtool -K CARD tx-checksum-ip-generic "
            f"off` on both hosts. Or a firewall there blocks the interfaces `{BRIDGE_PREFIX}*`: "
            f"open {RESOLVER_PORT} on them, TCP and UDP."
        )
    return ""


def _advise_lower_mtu(reach: Reach) -> str:
    """Return the advice for a path that carries only small packets of the overlays."""
    largest_bytes = reach.largest_bytes
    encrypted_bytes = largest_bytes - _IPV6_BYTES
    if not reach.tunnel_port:  # or else the measurement includes the tunnel
        encrypted_bytes -= _TUNNEL_BYTES
    return (
        f"Lower the card's MTU, or create all networks with `--opt {MTU_OPTION}={largest_bytes}`, "
        f"the ingress network too. Encrypted ones need {encrypted_bytes}."
    )


def _describe_port_problem(error: str, port: int) -> str:
    if "certificate" in error:
        return (
            f"the swarm's port is open, but TLS fails ({error}); {_advise_on_certificate(error)}."
        )
    return f"the swarm's port does not answer ({error}); {_advise_on_port(error, port)}."


def _advise_on_certificate(port_error: str) -> str:
    """Return the advice for a certificate that was refused with this error."""
    if "expired" in port_error or "not yet valid" in port_error:
        return "check the clocks of both hosts, then run `swarmd doctor` on the other one"
    cause = (
        "the hosts have different root certificates. One is in another swarm, or a backup from "
        "before a root rotation was restored. A manager that the swarm has lost may have the only "
        "copy of a swarm's newest state"
    )
    rejoining = chain_steps(
        NextStep(
            "save that, if the lost node is a manager",
            ("swarmd", "backup", "-o", "FILE"),
            host="LOST_NODE",
        ),
        advise_leaving("let that node leave", force=True, host="LOST_NODE"),
        advise_joining("that host", ", on a manager"),
    )
    return str(Advice(cause, (rejoining,)))


def _advise_on_port(port_error: str, port: int) -> str:
    """Return the advice for a connection that failed with this error."""
    if "Network is unreachable" in port_error:
        return "there is no route: see `ip address` and `ip route`"
    if "refused" in port_error and port != NODE_PORT:
        return (
            f"start its swarmd, check that it listens on {port} (--listen-addr) or that the port "
            f"is forwarded, or open {port}/tcp"
        )
    if "refused" in port_error or "No route to host" in port_error:
        return f"start the host and its swarmd, or open {port}/tcp"
    return f"open {port}/tcp"
