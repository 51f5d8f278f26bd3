"""Puts the list of problems into the doctor's report, ahead of what the probes found.  Pure."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from swarmd.health.doctor.facts import Finding, Severity
from swarmd.model import receiver
from swarmd.model.faults import MAX_DETAIL_CHARS

#: An item of `GET /swarmd/problems`, or of the report's `Findings`.
type Row = Mapping[str, Any]


def to_finding(problem: Row, text: str = "") -> Finding:
    """Convert a listed problem to a finding.  `text` replaces its title and cause."""
    is_critical = problem["Severity"] == receiver.Severity.CRITICAL
    sentence = ": ".join(filter(None, (problem["Title"], problem["Cause"])))
    return Finding(
        severity=Severity.PROBLEM if is_critical else Severity.WARNING,
        text=text or f"{sentence.rstrip('.')}.",
        remedy="" if problem["Command"] == "swarmd doctor" else problem["Command"],
        may_quote=True,
        key=problem["Key"],
    )


def merge_findings(listed: Sequence[Finding], probed: Sequence[tuple[str, Finding]]) -> list[Row]:
    """Return the report's rows, problems before warnings.

    `probed` pairs each finding with its host's name. A probe's finding is left out if a listed
    problem has the same key, unless the finding is more severe or the problem's text was cut short.
    """
    listed_by_key = {
        finding.key: finding for finding in listed if len(finding.text) < MAX_DETAIL_CHARS
    }
    rows = [{"Node": "", **msgspec.to_builtins(finding)} for finding in listed]
    for hostname, finding in probed:
        duplicate = listed_by_key.get(finding.key)
        if duplicate is None or duplicate.severity not in (finding.severity, Severity.PROBLEM):
            rows.append({"Node": hostname, **msgspec.to_builtins(finding)})
            del rows[-1]["Key"]  # clients recognise listed problems by their key
    return sorted(rows, key=lambda row: row["Severity"] != Severity.PROBLEM)
