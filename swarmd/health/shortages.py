"""Names what waiting tasks lack.  Their own error is Docker's, such as "insufficient resources"."""

import re
from collections.abc import Sequence

from swarmd.dispatcher.scheduler.refusals import Gap
from swarmd.explain.service import NodeSays


def phrase(nodes: Sequence[NodeSays]) -> str:
    """The resources or the constraint that the nodes lack; empty for other causes."""
    gaps = [[gap for refusal in node.refusals for gap in refusal.gaps] for node in nodes]
    if not gaps or not all(gaps):
        return ""
    short = [own for own in gaps if all(gap.resource for gap in own)]
    if short:
        needs = [{_amount(gap) for gap in own} for own in short]
        amounts = " and ".join(sorted(set.intersection(*needs) or set.union(*needs)))
        if len(nodes) == 1:  # also the task of a global service, which can use no other
            return f"{nodes[0].hostname} does not have {amounts} free"
        return f"no {'' if len(short) == len(nodes) else 'suitable '}node has {amounts} free"
    common = set.intersection(*({gap.constraint for gap in own} for own in gaps))
    unmet = sorted(common - {""})
    return f"no node meets {' or '.join(unmet)}" if unmet else ""


def _amount(gap: Gap) -> str:
    if gap.resource == "memory":
        return re.sub(r"(?<=\d)(?=[A-Z])", " ", gap.need) + " of memory"
    return gap.need if gap.resource == "CPU" else f"{gap.need} {gap.resource}"
