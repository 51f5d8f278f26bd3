"""Names what waiting tasks lack.  Their own error is Docker's, such as "insufficient resources"."""

import re
from collections.abc import Sequence

from swarmd.dispatcher.scheduler.refusals import Gap
from swarmd.explain.service import NodeSays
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
        amounts = " and ".join(sorted(set.intersection(*needs) or set.union(*needs)))
        if len(nodes) == 1:  # also the task of a global service, which can use no other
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
    labels = filter(None, map(_WANTED_LABEL.fullmatch, unmet))
    return [
        NextStep("correct the constraint in the service's placement, and deploy it again"),
        *(NextStep(f"or give a suitable node the label {label[1]}={label[2]}") for label in labels),
    ]


def _list_unmet_constraints(nodes: Sequence[NodeSays]) -> list[str]:
    """Return the constraints that all of these nodes fail."""
    failed = [
        {gap.constraint for refusal in node.refusals for gap in refusal.gaps} for node in nodes
    ]
    return sorted(set.intersection(*failed) - {""}) if failed else []


def _format_amount(gap: Gap) -> str:
    if gap.resource == "memory":
        return re.sub(r"(?<=\d)(?=[A-Z])", " ", gap.need) + " of memory"
    return gap.need if gap.resource == "CPU" else f"{gap.need} {gap.resource}"
