"""Advises on a pool that is filling up, and tells which services a full pool harms.  Pure.

A *pool* is the btrfs file system in which a node keeps mirrored volumes.  A service's *home* is the
node that has its volumes, and its *mirror* is the copy of those volumes on a second node.
"""

from collections.abc import Iterator

from swarmd.lib.advice import Advice, NextStep
from swarmd.lib.printable import quote_word
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.storage.pool_growth import Shortage
from swarmd.model.storage.volumes import home_slot
from swarmd.store.find import refer_to_node
from swarmd.store.view import View
from swarmd.volumes.lookups import describe_full_pool, name_of


def advise_on_filling_pool(view: View, node: Node, shortage: str) -> tuple[Advice, str]:
    """Return the advice and the problem's command."""
    reference = refer_to_node(view, node)
    grow = ("swarmd", "volume", "pool", "grow", reference)
    on_host = f"    # on {quote_word(name_of(node))}"
    match shortage:
        case Shortage.FIXED_FILE:
            step = NextStep("enlarge it while it is in use", grow)
            return Advice("It does not grow by itself", (step,)), step.command
        case Shortage.DEVICE:
            step = NextStep("use the new room, once you have enlarged its device", grow)
            return Advice("Enlarge its device", (step,)), f"lsblk{on_host}"
        case Shortage.RESERVE:
            return Advice("Free space on that disk, or enlarge it"), f"docker system df{on_host}"
    return Advice("The node keeps trying"), f"swarmd node logs --tail 50 {quote_word(reference)}"


def describe_full_pools(view: View, service: Service) -> Iterator[str]:
    """Yield the full pools that hold the service's home or its mirror, for `service explain`."""
    owner, _ = home_slot(view.bound_spec(service).labels, service.name, 1)
    remedy = "`swarmd status` says how to give it room"
    for mirror in view.mirrors().values():
        if mirror.service != owner:
            continue
        if reason := describe_full_pool(view, mirror.source):
            yield f"the writes of {mirror.subject} may fail, because {reason}: {remedy}"
        if reason := describe_full_pool(view, mirror.target):
            yield f"the mirror of {mirror.subject} gets no copies, because {reason}: {remedy}"
