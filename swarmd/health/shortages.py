"""Says which resource or constraint keeps a pending task from being scheduled.

The task's own error has Docker's wording, such as "insufficient resources", which names no amount.
The input is a `NodeSays` for each node: the reasons why that node refuses the task.  Each `Gap` in
a refusal is one requirement that the node does not meet.
"""

import re
from collections.abc import Sequence

from swarmd.dispatcher.scheduler.refusals import Gap, is_own_label
from swarmd.explain.service import NodeSays, choose_nodes_to_change, format_choice
from swarmd.lib.advice import NextStep

_WANTED_LABEL = re.compile(r"node\.labels\.(\S+?)\s*==\s*(.+)")


def phrase(nodes: Sequence[NodeSays]) -> str:
    """Name the resources or the constraint that the nodes lack, or return "" for other causes."""
    gaps = [[gap for refusal in node.refusals for gap in refusal.gaps] for node in nodes]
    if not gaps or not all(gaps):
        return ""
    resource_gaps = [node_gaps for node_gaps in gaps if all(gap.resource for gap in node_gaps)]
    if resource_gaps:
        needs = [{_format_amount(gap) for gap in node_gaps} for node_gaps in resource_gaps]
        # Name what all of these nodes lack.  If they lack nothing in common, name what any lacks.
        lacked_by_all = set.intersection(*needs)
        amounts = " and ".join(sorted(lacked_by_all or set.union(*needs)))
        if len(nodes) == 1:  # a swarm of one node, or a global service's task, which has one node
            return f"{nodes[0].hostname} does not have {amounts} free"
        return (
            f"no {'' if len(resource_gaps) == len(nodes) else 'suitable '}node has {amounts} free"
        )
    unmet = _list_unmet_constraints(nodes)
    return f"no node meets {' or '.join(unmet)}" if unmet else ""


def advise_on_constraints(nodes: Sequence[NodeSays]) -> list[NextStep]:
    """Return the steps for constraints that no node meets.  Only the user knows which is right."""
    unmet = _list_unmet_constraints(nodes)
    if not unmet:
        return []
    correct = NextStep("correct the constraint in the service's placement, and deploy it again")
    return [correct, *_advise_labelling(nodes, unmet)]


def _advise_labelling(nodes: Sequence[NodeSays], unmet: Sequence[str]) -> list[NextStep]:
    matches = filter(None, map(_WANTED_LABEL.fullmatch, unmet))
    wanted_labels = [label for label in matches if not is_own_label(label[1])]
    labels = " and ".join(f"the label {label[1]}={label[2]}" for label in wanted_labels)
    if not labels:
        return []
    match choose_nodes_to_change(nodes):
        case []:
            with_data = [candidate.hostname for candidate in nodes if candidate.has_data]
            where = f"{with_data[0]}, which has its data," if with_data else "a suitable node"
            return [NextStep(f"or give {where} {labels}")]
        case [node]:
            reason = "has its data" if node.has_data else "lacks the least"
            first, *later = node.commands
            purpose = f"run it on {node.hostname}, which {reason}, if the constraint is right"
            rest = tuple(
                NextStep("meet its other needs", args, needs_administrator=True) for args in later
            )
            return [NextStep(purpose, first, needs_administrator=True, then=rest)]
        case several:
            return [NextStep(f"or choose one of {format_choice(several)}, and give it {labels}")]


def _list_unmet_constraints(nodes: Sequence[NodeSays]) -> list[str]:
    """Return the constraints that all of these nodes fail."""
    return sorted(set.intersection(*(node.unmet_constraints for node in nodes))) if nodes else []


def _format_amount(gap: Gap) -> str:
    if gap.resource == "memory":
        return re.sub(r"(?<=\d)(?=[A-Z])", " ", gap.need) + " of memory"
    return gap.need if gap.resource == "CPU" else f"{gap.need} {gap.resource}"
