"""Names what waiting tasks lack.  Their own error is Docker's, such as "insufficient resources"."""

import re
from collections.abc import Sequence

from swarmd.dispatcher.scheduler.refusals import Gap
from swarmd.explain.service import NodeSays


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
    common = set.intersection(*({gap.constraint for gap in node_gaps} for node_gaps in gaps))
    unmet = sorted(common - {""})
    return f"no node meets {' or '.join(unmet)}" if unmet else ""


def _format_amount(gap: Gap) -> str:
    if gap.resource == "memory":
        return re.sub(r"(?<=\d)(?=[A-Z])", " ", gap.need) + " of memory"
    return gap.need if gap.resource == "CPU" else f"{gap.need} {gap.resource}"
