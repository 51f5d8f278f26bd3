"""Refuses a new floating address that could not work.

A floating address is an IP address that one node holds at a time, and that moves to another node
when its holder fails.
"""

from collections.abc import Callable, Iterable, Mapping
from ipaddress import ip_network

from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line
from swarmd.model.faults import MAX_DETAIL_CHARS
from swarmd.model.networking.floating import NO_CANDIDATE, plan_floating
from swarmd.model.node import Node
from swarmd.model.settings import FLOATING_ADDRESS
from swarmd.peers import methods
from swarmd.routes.samples import ProxyCalls
from swarmd.store.view import View
from swarmd.wire.packed import pack


async def check_floating_address(
    view: View, labels: Mapping[str, str], get_calls: Callable[[], ProxyCalls] | None
) -> None:
    """Raise PreconditionError if the labels set a new floating address that could not work.

    A node that does not answer is skipped.  It checks the address itself when it is back.
    """
    nodes = view.nodes()
    before = view.cluster.spec.labels if view.cluster else {}
    plan = plan_floating(labels, nodes.values())
    if plan is None or plan.address == before.get(FLOATING_ADDRESS):
        return
    for node in nodes.values():
        if plan.address in node.host_addresses():
            raise PreconditionError(
                f"{plan.address} is the address of node {node.hostname}: choose a free address"
            )
    if not plan.candidates:
        _check_host_address(plan.address, nodes.values())
        raise PreconditionError(f"no node can hold {plan.address}, because {NO_CANDIDATE}")
    if get_calls is None:
        return
    answers = await get_calls().ask(view, plan.candidates, methods.CHECK_FLOATING, pack(plan), str)
    if refusals := sorted(
        (nodes[node_id].hostname, text) for node_id, text in answers.items() if text
    ):
        _, reason = refusals[0]
        names = ", ".join(name for name, text in refusals if text == reason)
        raise PreconditionError(f"on {names}, {one_line(reason[:MAX_DETAIL_CHARS])}")


def _check_host_address(address: str, nodes: Iterable[Node]) -> None:
    """Raise PreconditionError for the first or the last address of a node's network."""
    subnets = {subnet for node in nodes if node.description for subnet in node.description.subnets}
    for subnet in sorted(subnets):
        network = ip_network(subnet, strict=False)
        kinds = {str(network[0]): "network", str(network[-1]): "broadcast"}
        if address in kinds and network.num_addresses > 2:
            raise PreconditionError(
                f"{address} is the {kinds[address]} address of {network}: choose a free one from "
                f"{network[1]} to {network[-2]}"
            )
