"""Builds the doctor's response from the nodes' facts.  It needs none of the manager's code."""

from collections.abc import Mapping, Sequence

import msgspec

from swarmd.health.doctor import host_findings, swarm_findings
from swarmd.health.doctor.facts import Answered, Finding, Severity
from swarmd.health.doctor.listed import merge_findings
from swarmd.wire.swarm import Standing

#: A finding with the name of the node that it is about. The name is empty if it is about several.
type Told = tuple[str, Finding]


def report_without_records(nodes: Sequence[Answered], standing: Standing) -> Mapping[str, object]:
    """Build the response document from the nodes' facts, and this node's error if it has one."""
    if standing.state == "error":
        return report(nodes, [("", Finding(severity=Severity.PROBLEM, text=standing.error))])
    return report(nodes)


def report(
    nodes: Sequence[Answered],
    more: Sequence[Told] = (),
    plain: Sequence[Told] = (),
    listed: Sequence[Finding] = (),
) -> Mapping[str, object]:
    """Build the response document, with problems before warnings.

    `more` holds further findings whose text may quote the swarm's records, and `plain` holds
    further findings that quote nothing. `listed` holds the problems that the leader has listed.
    """
    node_findings = [
        (node.hostname, finding)
        for node in nodes
        if node.examined is not None
        for finding in host_findings.findings(node.examined.host, node.node_id)
    ]
    swarm_wide = [("", finding) for finding in swarm_findings.findings(nodes)]
    quoting = [(name, msgspec.structs.replace(further, may_quote=True)) for name, further in more]
    return {
        "Nodes": [node.hostname for node in nodes],
        "InLine": [node.hostname for node in nodes if _is_in_line(node)],
        "Findings": merge_findings(listed, [*node_findings, *swarm_wide, *plain, *quoting]),
    }


def _is_in_line(node: Answered) -> bool:
    """Return whether the node has applied its network configuration without a failure."""
    kept = node.examined.host.kept if node.examined else None
    return kept is not None and not kept.failures
