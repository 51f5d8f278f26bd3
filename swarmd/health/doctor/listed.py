"""Puts the list of problems into the doctor's report, ahead of what the probes found.  Pure."""

import re
from collections.abc import Mapping, Sequence
from typing import Any, TypeAlias

from swarmd.health.doctor.facts import Severity
from swarmd.model import receiver

#: An item of `GET /swarmd/problems`, or of the report's `Findings`.
Row: TypeAlias = Mapping[str, Any]


def format_problem(problem: Row, text: str = "") -> Row:
    """A listed problem as a finding.  `text` replaces its title and cause."""
    is_critical = problem["Severity"] == receiver.Severity.CRITICAL
    sentence = ": ".join(filter(None, (problem["Title"], problem["Cause"])))
    return {
        "Node": "",
        "Severity": Severity.PROBLEM if is_critical else Severity.WARNING,
        "Text": text or f"{sentence.rstrip('.')}.",
        "Remedy": "" if problem["Command"] == "swarmd doctor" else problem["Command"],
        "MayQuote": True,
        "Key": problem["Key"],
    }


def merge_findings(listed: Sequence[Row], probed: Sequence[Row]) -> list[Row]:
    """Problems before warnings, without the findings of a host that the list quotes."""
    texts = [(row["Severity"], _simplify(row["Text"])) for row in listed]

    def is_listed(row: Row) -> bool:
        host, text = f" {row['Node'].lower()} ", _simplify(row["Text"])
        return any(
            host in known and text in known and severity in (row["Severity"], Severity.PROBLEM)
            for severity, known in texts
        )

    added = (row for row in probed if not (row["Node"] and is_listed(row)))
    return sorted([*listed, *added], key=lambda row: row["Severity"] != Severity.PROBLEM)


def _simplify(text: str) -> str:
    """Without capitals and colons, and without parentheses, where counts and ages change."""
    words = re.sub(r"\([^()]*\)|:", "", text.rstrip(".").lower())
    return f" {words.replace(';', '')} "
