"""Reports a floating address that no node holds, or that several nodes hold.  Pure.

A floating address is an IP address that moves between nodes by VRRP.  Each candidate node runs a
VRRP *router*, which takes the address when it hears no other holder.  So the address lacks a holder
only if no router works.  A new holder reports itself only after the old holder's next heartbeat, so
a move does not look like two holders.
"""

from collections.abc import Iterator, Sequence

from swarmd.dispatcher.session_facts import floating_plan
from swarmd.health.node_faults import REPORTED, Reported
from swarmd.health.problem import Problem, Topic
from swarmd.model.faults import FaultKind
from swarmd.model.networking.floating import NO_CANDIDATE
from swarmd.model.receiver import Severity
from swarmd.store.view import View

_ONE_CLAIMANT_EFFECT = (
    "so they agree through swarmd which one runs its program, and a restart of swarmd can move the "
    "address"
)
_LAN_REMEDY = (
    "Allow IP protocol 112 (VRRP) between them in all firewalls, and give a node at another site the "
    "label swarmd.proxy=no"
)
_HOSTER_REMEDY = (
    "Allow IP protocol 112 (VRRP) between them in all firewalls. If the hoster's has no such rule, "
    "filter on the hosts instead, or use its load balancer"
)


def find_floating_problems(view: View, reported: Sequence[Reported]) -> Iterator[Problem]:
    """Yield the problems of the address as a whole.  `node_faults` finds those of single nodes."""
    if (plan := floating_plan(view)) is None:
        return
    failing = {node.id for node, fault, _ in reported if fault.kind == FaultKind.FLOATING_ROUTER}
    holders = [
        item
        for item in reported
        if (item.fault.kind, item.fault.subject) == (FaultKind.FLOATING_HOLDER, plan.address)
    ]
    if not any(view.nodes()[node_id].may_serve for node_id in plan.candidates.keys() - failing):
        yield Problem(
            key="floating-address/none",
            topic=Topic.FLOATING_ADDRESS,
            severity=Severity.CRITICAL,
            title=f"no node holds the floating address {plan.address}",
            cause="its nodes are down, or cannot hold it" if plan.candidates else NO_CANDIDATE,
            command="swarmd node ls",
            grace=REPORTED,
        )
    elif len(holders) > 1:
        effect = _ONE_CLAIMANT_EFFECT if plan.is_routed else "so connections may break"
        remedy = _HOSTER_REMEDY if plan.is_routed else _LAN_REMEDY
        yield Problem(
            key="floating-address/several",
            topic=Topic.FLOATING_ADDRESS,
            severity=Severity.WARNING if plan.is_routed else Severity.CRITICAL,
            title=f"{len(holders)} nodes hold the floating address {plan.address}",
            cause=f"{' and '.join(item.node.hostname for item in holders)} do not hear each other, "
            f"{effect}. {remedy}",
            command="swarmd doctor",
            since=max(item.since for item in holders),
            grace=REPORTED,
        )
